// SPDX-License-Identifier: Apache-2.0

// This program is the shop's Go worker.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"

	"ringpost"
	"shop/functions"
)

var menu = map[string]int{"pizza": 950, "salad": 400}

func price(_ context.Context, args functions.PriceArgs) (int, error) {
	cents, isKnown := menu[args.Dish]
	if !isKnown {
		return 0, ringpost.Fail("UNKNOWN_DISH", "the menu has no such dish")
	}
	return cents, nil
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	client, err := ringpost.ConnectFromEnvironment(ctx)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	var mux ringpost.Mux
	functions.Price.Handle(&mux, price)
	if err := client.Serve(ctx, &mux, ringpost.WithSlots(4)); err != nil {
		log.Fatal(err)
	}
}

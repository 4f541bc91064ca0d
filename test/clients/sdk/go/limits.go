// SPDX-License-Identifier: Apache-2.0

// This file has the functions of test_one_attempt.py, which use up their attempts.

package main

import (
	"context"
	"fmt"
	"os"

	"ringpost"
)

func serveLimits(client *ringpost.Client) {
	var mux ringpost.Mux
	for name, attempts := range map[string]int{"crash": 1, "twice": 2, "often": 14} {
		function := ringpost.NewFunction[struct{}, int]("tasks", name, ringpost.WithAttempts(attempts))
		function.Handle(&mux, func(context.Context, struct{}) (int, error) {
			if name == "crash" {
				fmt.Println("crash")
				os.Exit(1)
			}
			return 0, ringpost.Retry(0, "again")
		})
	}
	check(client.Serve(context.Background(), &mux))
}

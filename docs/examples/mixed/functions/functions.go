// SPDX-License-Identifier: Apache-2.0

// Package functions declares the shop's functions for the server and the Go worker.
package functions

import (
	"time"

	"ringpost"
)

// A Photo has the arguments of the functions in models.py.
type Photo struct {
	Image []byte `json:"image"`
}

// An Offer is the result of appraise in models.py.
type Offer struct {
	Dish     string        `json:"dish"`
	Cents    int           `json:"cents"`
	CookTime time.Duration `json:"cook_time"`
}

// PriceArgs has the arguments of Price.
type PriceArgs struct {
	Dish string `json:"dish"`
}

// The Python worker runs these functions.
var (
	Appraise = ringpost.NewFunction[Photo, Offer]("models", "appraise", ringpost.WithAttempts(3))
	Describe = ringpost.NewGenerator[Photo, string]("models", "describe")
)

// The Go worker runs Price, which the Python worker calls.
var Price = ringpost.NewFunction[PriceArgs, int]("prices", "price")

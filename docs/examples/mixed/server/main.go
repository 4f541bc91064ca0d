// SPDX-License-Identifier: Apache-2.0

// This program is the shop's web server. Its only argument is the address at which it listens.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"

	"ringpost"
	"shop/functions"
)

const photoBytesMax = 4 << 20

var client *ringpost.Client

// appraise runs a job, and waits for its result.
func appraise(w http.ResponseWriter, r *http.Request, photo functions.Photo) error {
	offer, err := functions.Appraise.Call(r.Context(), client, photo)
	if err != nil {
		return err
	}
	return show(w, offer)
}

// describe passes each word of a stream on at once.
func describe(w http.ResponseWriter, r *http.Request, photo functions.Photo) error {
	for word, err := range functions.Describe.Stream(r.Context(), client, photo) {
		if err != nil {
			return err
		}
		fmt.Fprintln(w, word)
		w.(http.Flusher).Flush()
	}
	return nil
}

// order submits a task, which runs even if this server ends.
func order(w http.ResponseWriter, r *http.Request, photo functions.Photo) error {
	task, err := functions.Appraise.Submit(r.Context(), client, photo, ringpost.WithID(r.PathValue("id")))
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(w, "submitted", task.Key())
	return err
}

// fetch waits for the result of a task that any server has submitted.
func fetch(w http.ResponseWriter, r *http.Request, _ functions.Photo) error {
	offer, err := functions.Appraise.Task(client, r.PathValue("id")).Result(r.Context())
	if err != nil {
		return err
	}
	return show(w, offer)
}

func show(w io.Writer, offer functions.Offer) error {
	_, err := fmt.Fprintf(w, "%s for %d cents, in %v\n", offer.Dish, offer.Cents, offer.CookTime)
	return err
}

// statusOf tells the mistakes of a client from the failures behind this server.
func statusOf(failure *ringpost.JobError) int {
	switch failure.Code {
	case ringpost.CodeInvalidArgument:
		return http.StatusBadRequest
	case ringpost.CodeNotFound:
		return http.StatusNotFound
	case ringpost.CodeIDReused, "UNKNOWN_DISH":
		return http.StatusUnprocessableEntity
	default:
		return http.StatusBadGateway
	}
}

// route takes the body of each request for a photo. A client learns only the code of an error.
func route(pattern string, handler func(http.ResponseWriter, *http.Request, functions.Photo) error) {
	http.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		image, err := io.ReadAll(http.MaxBytesReader(w, r.Body, photoBytesMax))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		if failure, ok := errors.AsType[*ringpost.JobError](handler(w, r, functions.Photo{Image: image})); ok {
			log.Print(failure)
			http.Error(w, failure.Code, statusOf(failure))
		}
	})
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: server HOST:PORT")
	}
	var err error
	if client, err = ringpost.ConnectFromEnvironment(context.Background()); err != nil {
		log.Fatal(err)
	}
	route("POST /appraise", appraise)
	route("POST /describe", describe)
	route("PUT /orders/{id}", order)
	route("GET /orders/{id}", fetch)
	log.Fatal(http.ListenAndServe(os.Args[1], nil))
}

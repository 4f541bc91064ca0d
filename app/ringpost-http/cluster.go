// SPDX-License-Identifier: Apache-2.0

// This file has the options with which both commands reach the nodes.

package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/spf13/pflag"
	"ringpost"
)

// passwordVariable keeps the password out of the process list.
const passwordVariable = "RINGPOST_PASSWORD"

type clusterOptions struct {
	servers                   string
	user                      string
	caFile, certFile, keyFile string
}

func (o *clusterOptions) addFlags(flags *pflag.FlagSet) {
	flags.StringVar(&o.servers, "servers", "",
		"the nodes' NATS `URLs`, separated by commas (default $RINGPOST_SERVERS, or "+ringpost.DefaultServer+")")
	flags.StringVar(&o.user, "user", "", "log in at the nodes as this `USER`, with the password in $"+passwordVariable)
	flags.StringVar(&o.caFile, "cacert", "",
		"use TLS, and verify the nodes with the CA certificates in this `FILE` (default $RINGPOST_CACERT)")
	flags.StringVar(&o.certFile, "cert", "", "present the client certificate in this `FILE` to the nodes (default $RINGPOST_CERT)")
	flags.StringVar(&o.keyFile, "key", "", "the `FILE` with the private key of --cert (default $RINGPOST_KEY)")
}

// check completes the options from the environment, which the help must not print, and validates them. RINGPOST_USER often
// names root, and so is ignored.
func (o *clusterOptions) check() error {
	o.servers = cmp.Or(o.servers, os.Getenv("RINGPOST_SERVERS"))
	o.caFile = cmp.Or(o.caFile, os.Getenv("RINGPOST_CACERT"))
	// A lone --key is more likely a mistaken --keys than the key of the environment's certificate.
	if o.certFile == "" && o.keyFile == "" {
		// As for the Python SDK, the certificate's file may also have the key.
		o.certFile = os.Getenv("RINGPOST_CERT")
		o.keyFile = cmp.Or(os.Getenv("RINGPOST_KEY"), o.certFile)
	}
	if (o.certFile == "") != (o.keyFile == "") {
		return errors.New("--cert and --key need each other, and are for the nodes; the options for clients are --keys and --tls-cert")
	}
	if o.user != "" && os.Getenv(passwordVariable) == "" {
		return fmt.Errorf("--user needs a password; set the environment variable %s", passwordVariable)
	}
	return nil
}

// connect waits until a node accepts the login, or until ctx ends.
func (o *clusterOptions) connect(ctx context.Context) (*ringpost.Client, error) {
	options := []ringpost.ConnectOption{nats.SetCustomDialer(nodeDialer{})}
	if o.user != "" {
		options = append(options, ringpost.WithLogin(o.user, os.Getenv(passwordVariable)))
	}
	if o.caFile != "" || o.certFile != "" {
		config, err := o.tlsConfig(ctx)
		if err != nil {
			return nil, err
		}
		options = append(options, ringpost.WithTLS(config))
	}
	if o.caFile != "" {
		authorities, err := watch(ctx, parseAuthorities, o.caFile)
		if err != nil {
			return nil, fmt.Errorf("--cacert: %w", err)
		}
		options = append(options, func(settings *nats.Options) error {
			settings.RootCAsCB = func() (*x509.CertPool, error) { return authorities.Load(), nil }
			return nil
		})
	}
	client, err := ringpost.ConnectWhenReady(ctx, o.servers, options...)
	if errors.Is(err, nats.ErrAuthorization) {
		return nil, o.errLogin()
	}
	return client, err
}

func (o *clusterOptions) errLogin() error {
	password := os.Getenv(passwordVariable)
	switch {
	case o.user == "" && strings.Contains(o.servers, "@"):
		return errors.New("the nodes refuse the login in their URL; check --servers or RINGPOST_SERVERS")
	case o.user == "":
		return fmt.Errorf("the nodes require the login of a user; give --user, and set the password in %s", passwordVariable)
	case strings.Trim(password, "\ufeff\r\n") != password:
		return fmt.Errorf("the nodes refuse the login of the user %q; %s has a byte order mark or a line end, as from a file, "+
			"so remove those characters", o.user, passwordVariable)
	}
	return fmt.Errorf("the nodes refuse the login of the user %q; check --user, and the password in %s", o.user, passwordVariable)
}

func (o *clusterOptions) tlsConfig(ctx context.Context) (*tls.Config, error) {
	config := &tls.Config{}
	if o.certFile != "" {
		certificate, err := watchCertificate(ctx, o.certFile, o.keyFile)
		if err != nil {
			return nil, fmt.Errorf("--cert and --key: %w", err)
		}
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return certificate.Load(), nil
		}
	}
	return config, nil
}

func parseAuthorities(contents [][]byte) (*x509.CertPool, error) {
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(contents[0]) {
		return nil, errors.New("the file has no certificate in PEM format")
	}
	return pool, nil
}

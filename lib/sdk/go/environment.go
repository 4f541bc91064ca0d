// SPDX-License-Identifier: Apache-2.0

// This file connects with the settings of the environment, which the Python SDK reads too.

package ringpost

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/nats-io/nats.go"
)

// ConnectFromEnvironment works as [ConnectWhenReady] with the servers of RINGPOST_SERVERS, or else [DefaultServer].
//
// The login comes from RINGPOST_USER and RINGPOST_PASSWORD, or from RINGPOST_TOKEN, unless an option or a URL has one.
// RINGPOST_CACERT, RINGPOST_CERT and RINGPOST_KEY name the files for TLS, unless an option configures TLS. The client reads
// those files for each attempt to connect.
func ConnectFromEnvironment(ctx context.Context, options ...ConnectOption) (*Client, error) {
	servers := os.Getenv("RINGPOST_SERVERS")
	options = append(slices.Clip(options), tlsFromEnvironment)
	if !strings.Contains(servers, "@") {
		options = append(options, loginFromEnvironment)
	}
	return ConnectWhenReady(ctx, servers, options...)
}

func loginFromEnvironment(settings *nats.Options) error {
	if hasLogin(settings) {
		return nil
	}
	settings.User, settings.Token = os.Getenv("RINGPOST_USER"), os.Getenv("RINGPOST_TOKEN")
	if settings.User == "" {
		return nil
	}
	if settings.Token != "" {
		return errors.New("RINGPOST_USER and RINGPOST_TOKEN are both set; unset one of them")
	}
	settings.Password = os.Getenv("RINGPOST_PASSWORD")
	return nil
}

func tlsFromEnvironment(settings *nats.Options) error {
	if settings.TLSConfig != nil {
		return nil
	}
	authorities, cert, key := os.Getenv("RINGPOST_CACERT"), os.Getenv("RINGPOST_CERT"), os.Getenv("RINGPOST_KEY")
	if authorities != "" {
		if err := nats.RootCAs(authorities)(settings); err != nil {
			return fmt.Errorf("RINGPOST_CACERT: %w", err)
		}
	}
	if cert == "" {
		if key != "" {
			return errors.New("RINGPOST_KEY is set without RINGPOST_CERT; name the client certificate too")
		}
		return nil
	}
	// The certificate's file may also have the key.
	if err := nats.ClientCert(cert, cmp.Or(key, cert))(settings); err != nil {
		return fmt.Errorf("RINGPOST_CERT and RINGPOST_KEY: %w", err)
	}
	return nil
}

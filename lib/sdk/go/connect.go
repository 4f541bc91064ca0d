// SPDX-License-Identifier: Apache-2.0

// This file makes a client's first connection, and decides when a refused login is final.

package ringpost

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
)

const (
	// refusalPatience is how long the nodes may refuse the login before the refusal counts as final.
	refusalPatience = 10 * time.Second
	// refusedDelay is the pause between attempts after that, because each refusal costs a node a password hash.
	refusedDelay = 2 * time.Second
	// renewTimeout is half of the time that a node allows for a login.
	renewTimeout = 5 * time.Second
	// noToken stands in for a token that is missing. Without any token, the client would log in with its certificate.
	noToken = "none"
)

var urlLogin = regexp.MustCompile(`[^/,]*@`)

// A ConnectOption configures [Connect]. The options of nats.go also work, except that Connect refuses
// nats.RetryOnFailedConnect, the limits on reconnecting, and the handlers of a disconnect, a reconnect, lame-duck mode and
// a close.
type ConnectOption = nats.Option

// WithLogin logs in with the name and the password of an etcd user.
func WithLogin(user, password string) ConnectOption { return nats.UserInfo(user, password) }

// WithToken logs in with a token from etcd's Authenticate. For a token that expires, use [WithTokenFunc].
func WithToken(token string) ConnectOption { return nats.Token(token) }

// WithTokenFunc logs in with the token that renew returns. The client calls renew for each login, and so also when a node
// has closed the connection because the token has expired. The context ends after 5 s, and renew must not use the client.
// If renew fails, the client logs the error and tries the previous token.
func WithTokenFunc(renew func(context.Context) (string, error)) ConnectOption {
	if renew == nil {
		return func(*nats.Options) error { return errors.New("the function of WithTokenFunc must not be nil") }
	}
	var mu sync.Mutex
	var latest string
	isFailing := false
	return nats.TokenHandler(func() string {
		mu.Lock()
		defer mu.Unlock()
		ctx, cancel := context.WithTimeout(context.Background(), renewTimeout)
		defer cancel()
		token, err := renew(ctx)
		if err == nil {
			latest = token
		} else if !isFailing {
			slog.Warn("ringpost: the token function has failed", "error", err)
		}
		isFailing = err != nil
		return cmp.Or(latest, noToken)
	})
}

// WithTLS requires TLS. The configuration can name certificate authorities and a client certificate. With nil, the client
// trusts the system's authorities.
func WithTLS(config *tls.Config) ConnectOption {
	if config == nil {
		return nats.Secure()
	}
	return nats.Secure(config)
}

// Connect connects to one of the servers, which are URLs separated by commas. The empty string means [DefaultServer].
// Connect fails if no server accepts the connection. The client learns the addresses of the other nodes from the cluster.
//
// If the nodes later refuse the login for 10 s, the client's workers and calls fail with [CodePermissionDenied], until a
// node accepts the login again.
func Connect(servers string, options ...ConnectOption) (*Client, error) {
	return connect(servers, options, func(error) bool { return false })
}

// ConnectWhenReady connects like [Connect], but waits for a node until ctx ends. A refused login or certificate ends the
// wait at once. An attempt that is under way is completed, and ctx has no effect on the returned client.
func ConnectWhenReady(ctx context.Context, servers string, options ...ConnectOption) (*Client, error) {
	if ctx == nil {
		return nil, errNilContext()
	}
	var warning sync.Once
	client, err := connect(servers, options, func(err error) bool {
		if isRefusal(err) || isMisconfiguration(err) {
			return false
		}
		warning.Do(func() { slog.Warn("ringpost: cannot connect; still trying", "error", err) })
		select {
		case <-ctx.Done():
			return false
		case <-time.After(retryDelay):
			return true
		}
	})
	if err != nil && ctx.Err() != nil {
		return nil, fmt.Errorf("%w (%w)", err, ctx.Err())
	}
	return client, err
}

// connect calls awaitRetry after each failed attempt, and tries again if the result is true.
func connect(servers string, options []ConnectOption, awaitRetry func(error) bool) (*Client, error) {
	servers = cmp.Or(servers, DefaultServer)
	withoutLogins := urlLogin.ReplaceAllString(servers, "")
	if err := checkServers(withoutLogins); err != nil {
		return nil, err
	}
	c := &Client{
		replyPrefix:  nats.NewInbox() + ".",
		done:         make(chan struct{}),
		outbox:       outbox{wake: make(chan struct{}, 1)},
		sessions:     map[uint64]*session{},
		publications: map[uint64]chan<- error{},
	}
	c.spare.mu = &c.mu
	settings, err := c.settingsOf(servers, options)
	if err != nil {
		return nil, err
	}
	for {
		conn, err := settings.Connect()
		if err == nil {
			c.adopt(conn)
			go c.write()
			return c, nil
		}
		if !awaitRetry(err) {
			return nil, fmt.Errorf("ringpost: cannot connect to %s: %w; check that ringpostd listens there (nats.listen), "+
				"and check the login and TLS options", withoutLogins, err)
		}
	}
}

func checkServers(servers string) error {
	for _, server := range splitServers(servers) {
		complete := server
		if !strings.Contains(server, "://") {
			complete = "nats://" + server
		}
		parsed, err := url.Parse(complete)
		if err != nil || parsed.Hostname() == "" || parsed.Scheme != "nats" && parsed.Scheme != "tls" {
			return errorf(CodeInvalidArgument, "server URL %q is invalid; use nats://HOST:PORT or tls://HOST:PORT", server)
		}
	}
	return nil
}

func splitServers(servers string) []string {
	var urls []string
	for server := range strings.SplitSeq(servers, ",") {
		if server = strings.TrimSuffix(strings.TrimSpace(server), "/"); server != "" {
			urls = append(urls, server)
		}
	}
	return urls
}

// settingsOf combines the client's defaults, the application's options, and the settings on which the client depends.
func (c *Client) settingsOf(servers string, options []ConnectOption) (*nats.Options, error) {
	defaults := []nats.Option{
		nats.MaxReconnects(-1), nats.ReconnectWait(retryDelay), nats.ReconnectJitter(retryDelay, retryDelay),
		// These options detect a node that is frozen or cut off.
		nats.PingInterval(time.Second), nats.MaxPingsOutstanding(3),
		nats.FlusherTimeout(10 * time.Second), nats.ReconnectOnFlusherError(),
		// The default handler prints the errors of a connection that is about to be replaced.
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}),
	}
	s := nats.GetDefaultOptions()
	s.Servers = splitServers(servers)
	for _, option := range slices.Concat(defaults, options) {
		if option == nil {
			continue
		}
		if err := option(&s); err != nil {
			return nil, fmt.Errorf("%w: %w", errorf(CodeInvalidArgument, "an option of Connect is invalid"), err)
		}
	}
	if err := checkSettings(&s); err != nil {
		return nil, err
	}

	s.IgnoreAuthErrorAbort, s.SkipSubjectValidation = true, true
	// A session sends again what a disconnect has lost, so nats.go need not buffer anything.
	s.ReconnectBufSize = -1
	s.NoCallbacksAfterClientClose = false
	s.DisconnectedErrCB = func(conn *nats.Conn, _ error) { c.notice(conn, offline) }
	s.ReconnectedCB = func(conn *nats.Conn) { c.notice(conn, online) }
	s.LameDuckModeHandler = func(conn *nats.Conn) { c.notice(conn, draining) }
	s.ClosedCB = func(conn *nats.Conn) { go c.redial(conn) }
	applicationHandler := s.ReconnectErrCB
	s.ReconnectErrCB = func(conn *nats.Conn, err error) {
		if applicationHandler != nil {
			applicationHandler(conn, err)
		}
		if c.onDialError(err) {
			conn.Close() // redial continues at a slower pace.
		}
	}
	return &s, nil
}

// checkSettings refuses the options that contradict each other or the client's own handling of the connection.
func checkSettings(s *nats.Options) error {
	hasToken := s.Token != "" || s.TokenHandler != nil
	hasHandler := s.DisconnectedErrCB != nil || s.DisconnectedCB != nil || s.ReconnectedCB != nil ||
		s.LameDuckModeHandler != nil || s.ClosedCB != nil
	switch {
	case s.RetryOnFailedConnect:
		return errorf(CodeInvalidArgument, "nats.RetryOnFailedConnect is not supported; use ConnectWhenReady to wait for a node")
	case !s.AllowReconnect || s.MaxReconnect >= 0:
		return errorf(CodeInvalidArgument, "a client reconnects until it is closed; remove nats.NoReconnect and nats.MaxReconnects")
	case hasHandler:
		return errorf(CodeInvalidArgument,
			"a client handles disconnects, reconnects, lame-duck mode and closes itself; remove the handlers of nats.go")
	case hasToken && s.User != "":
		return errorf(CodeInvalidArgument, "a login has either a user and a password, or a token; remove one of the options")
	}
	return nil
}

// isRefusal reports whether a node has refused the password, the token or the client certificate.
func isRefusal(err error) bool {
	if opError, ok := errors.AsType[*net.OpError](err); ok && opError.Op == "remote error" {
		return true // The node has sent a TLS alert.
	}
	return errors.Is(err, nats.ErrAuthorization)
}

// isMisconfiguration reports whether the client has refused a node, or its own options.
func isMisconfiguration(err error) bool {
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return isUntrusted || errors.Is(err, nats.ErrSecureConnWanted) || errors.Is(err, nats.ErrTokenAlreadySet)
}

// An outage is what the client knows about the time since its last connection.
type outage struct {
	isLogged bool
	// These fields span the latest series of refused logins.
	firstRefusal, lastRefusal time.Time
	// err fails all work once the refusal is final.
	err error
}

// onDialError records a failed attempt to reconnect, and reports whether the login is refused for good.
func (c *Client) onDialError(err error) bool {
	c.mu.Lock()
	wasLogged := c.outage.isLogged
	c.outage.isLogged = true
	if isRefusal(err) {
		c.outage.addRefusal(err, time.Now())
	}
	isFinal := c.outage.err != nil
	c.mu.Unlock()
	if !wasLogged {
		slog.Warn("ringpost: cannot reconnect; still trying", "error", err)
	}
	return isFinal
}

func (o *outage) addRefusal(cause error, now time.Time) {
	if now.Sub(o.lastRefusal) > patience {
		o.firstRefusal = now
	}
	o.lastRefusal = now
	if now.Sub(o.firstRefusal) >= refusalPatience {
		o.err = errorf(CodePermissionDenied, "the login has been refused for %v: %v; check the credentials, and renew an "+
			"expiring token with WithTokenFunc", refusalPatience, cause)
	}
}

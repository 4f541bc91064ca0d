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
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
)

const (
	// refusalPatience is how long the nodes may refuse the login before the refusal counts as final.
	refusalPatience = 10 * time.Second
	// renewTimeout is half of the time that a node allows for a login.
	renewTimeout = 5 * time.Second
	// noToken stands in for a token that is missing. Without any token, the client would log in with its certificate.
	noToken = "none"
)

var urlLogin = regexp.MustCompile(`[^/,]*@`)

// A ConnectOption configures [Connect]. The options of nats.go also work, except that Connect refuses
// nats.RetryOnFailedConnect, nats.ReconnectToServer, the limits on reconnecting, and the handlers of a disconnect, a
// reconnect, lame-duck mode and a close. nats.Timeout limits the wait for a node's greeting.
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
// A URL may contain USER:PASSWORD@, which [WithLogin] and [WithToken] override.
//
// If the nodes later refuse the login for 10 s, the client's workers and calls fail with [CodePermissionDenied], until a
// node accepts the login again.
func Connect(servers string, options ...ConnectOption) (*Client, error) {
	return connect(context.Background(), servers, options, func(error, bool) bool { return false })
}

// ConnectWhenReady connects like [Connect], but waits for a node until ctx ends. A refused login or certificate ends the
// wait at once. ctx has no effect on the returned client.
func ConnectWhenReady(ctx context.Context, servers string, options ...ConnectOption) (*Client, error) {
	if ctx == nil {
		return nil, errNilContext()
	}
	var warning sync.Once
	isFutile := false
	client, err := connect(ctx, servers, options, func(err error, haveAllFailed bool) bool {
		isFutile = isFutile || isPermanent(err)
		if haveAllFailed && !isFutile {
			warning.Do(func() {
				slog.Warn("ringpost: cannot connect; still trying; check that ringpostd listens there (nats.listen)",
					"servers", urlLogin.ReplaceAllString(cmp.Or(servers, DefaultServer), ""), "error", err)
			})
		}
		return !isFutile
	})
	if err != nil && ctx.Err() != nil {
		return nil, fmt.Errorf("%w (%w)", err, ctx.Err())
	}
	return client, err
}

// connect makes a client and its first connection.
func connect(ctx context.Context, servers string, options []ConnectOption, retries retryPolicy) (*Client, error) {
	servers = cmp.Or(servers, DefaultServer)
	nodes, err := parseServers(servers)
	if err != nil {
		return nil, err
	}
	settings, err := settingsOf(options)
	if err != nil {
		return nil, err
	}
	chooseLogin(nodes, settings)
	d := newDialer(nodes, settings)
	conn, err := d.dial(ctx, retries)
	if err != nil {
		return nil, fmt.Errorf("ringpost: cannot connect to %s: %w; check that ringpostd listens there (nats.listen), "+
			"and check the login and TLS options", urlLogin.ReplaceAllString(servers, ""), err)
	}

	lifetime, stop := context.WithCancel(context.Background())
	c := &Client{
		replyPrefix: nats.NewInbox() + ".",
		done:        lifetime.Done(),
		stop:        stop,
		outbox:      outbox{wake: make(chan struct{}, 1)},
		sessions:    map[uint64]*session{},
		queries:     map[uint64]openQuery{},
		changed:     make(chan struct{}),
	}
	c.spare.mu = &c.mu
	c.adopt(conn)
	go c.write()
	go c.stayConnected(lifetime, d, conn)
	return c, nil
}

// parseServers converts URLs that are separated by commas.
func parseServers(servers string) ([]node, error) {
	var nodes []node
	for server := range strings.SplitSeq(servers, ",") {
		server = strings.TrimSuffix(strings.TrimSpace(server), "/")
		if server == "" {
			continue
		}
		hasScheme := strings.Contains(server, "://")
		complete := server
		if !hasScheme {
			complete = "nats://" + server
		}
		parsed, err := url.Parse(complete)
		if err != nil || parsed.Hostname() == "" || parsed.Scheme != "nats" && parsed.Scheme != "tls" {
			return nil, errInvalidURL(server, servers)
		}
		// After a password such as 12/ab or 12,ab, the user would pass for a host.
		isLoginCut := strings.Contains(parsed.Path+parsed.RawQuery+parsed.Fragment, "@")
		continuesLogin := !hasScheme && parsed.User != nil && len(nodes) > 0 && nodes[len(nodes)-1].url.User == nil
		if isLoginCut || continuesLogin {
			return nil, errInvalidURL(server, servers)
		}
		parsed.Host = net.JoinHostPort(parsed.Hostname(), cmp.Or(parsed.Port(), strconv.Itoa(nats.DefaultPort)))
		nodes = append(nodes, node{url: *parsed})
	}
	if len(nodes) == 0 {
		return parseServers(DefaultServer)
	}
	return nodes, nil
}

// errInvalidURL returns the error for one server of a list. If the list has a login, any part may belong to a password.
func errInvalidURL(server, servers string) error {
	if !strings.Contains(servers, "@") {
		return errorf(CodeInvalidArgument, "server URL %q is invalid; use nats://HOST:PORT or tls://HOST:PORT", server)
	}
	return errorf(CodeInvalidArgument, "a server URL with a login is invalid; use tls://USER:PASSWORD@HOST:PORT, "+
		"and percent-encode the password, as in %%2F for a slash and %%2C for a comma")
}

// chooseLogin makes an option's login win over those of the URLs. Otherwise a URL without a login gets that of the first
// URL with one.
func chooseLogin(nodes []node, settings *nats.Options) {
	var first *url.Userinfo
	for _, n := range nodes {
		first = cmp.Or(first, n.url.User)
	}
	for i := range nodes {
		if hasLogin(settings) {
			nodes[i].url.User = nil
		} else if nodes[i].url.User == nil {
			nodes[i].url.User = first
		}
	}
}

func hasLogin(settings *nats.Options) bool {
	return settings.User != "" || settings.UserInfo != nil || settings.Token != "" || settings.TokenHandler != nil
}

// settingsOf combines the client's defaults, the application's options, and the settings on which the client depends.
func settingsOf(options []ConnectOption) (*nats.Options, error) {
	defaults := []nats.Option{
		// Without a ReconnectWait of the application, the client backs off.
		nats.MaxReconnects(-1), nats.ReconnectWait(0),
		// These options detect a node that is frozen or cut off.
		nats.PingInterval(time.Second), nats.MaxPingsOutstanding(3),
		// A write that is blocked does not end the connection either.
		nats.FlusherTimeout(0), nats.ReconnectOnFlusherError(),
		// The default handler prints the errors of a connection that is about to be replaced.
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}),
	}
	s := nats.GetDefaultOptions()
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
	case s.ReconnectToServerCB != nil:
		return errorf(CodeInvalidArgument, "a client chooses its nodes itself; remove nats.ReconnectToServer")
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

// isPermanent reports whether an attempt has failed for a cause that waiting does not remove.
func isPermanent(err error) bool { return isRefusal(err) || isMisconfiguration(err) }

// An outage is what the client knows about the time since it last heard from a node.
type outage struct {
	isLogged bool
	// These fields span the latest series of refused logins.
	firstRefusal, lastRefusal time.Time
	// err fails all work once the refusal is final.
	err error
}

// onDialError records a failed attempt to reconnect.
func (c *Client) onDialError(err error) {
	c.mu.Lock()
	wasLogged := c.outage.isLogged
	c.outage.isLogged = true
	if isRefusal(err) {
		c.outage.addRefusal(err, time.Now())
	}
	if c.outage.err != nil {
		c.endPauses()
	}
	c.mu.Unlock()
	if !wasLogged {
		slog.Warn("ringpost: cannot reconnect; still trying", "error", err)
	}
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

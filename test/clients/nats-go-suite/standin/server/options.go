// SPDX-License-Identifier: Apache-2.0

package server

import (
	"crypto/tls"
	"net"
	"net/url"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Options has the fields that the tests of nats.go set. Only those in `supported` reach Ringpost.
type Options struct {
	Host, ServerName, StoreDir         string
	Port, MaxConn                      int
	JetStream                          bool
	Username, Password                 string
	Cluster                            ClusterOpts
	Routes                             []*url.URL
	Tags                               []string
	TLSTimeout                         float64
	LameDuckDuration                   time.Duration
	LameDuckGracePeriod                time.Duration
	CertFile, KeyFile, CAFile          string
	Authorization                      string
	Users                              []*User
	Nkeys                              []*NkeyUser
	TrustedKeys                        []string
	NoHeaderSupport, TLSHandshakeFirst bool
	TLSConfig                          *tls.Config
	JetStreamLimits                    struct{ MaxAckPending int }
	Websocket                          struct {
		Host               string
		Port               int
		NoTLS, Compression bool
		TLSConfig          *tls.Config
	}
}

var supported = []string{"Host", "ServerName", "StoreDir", "Port", "MaxConn", "JetStream", "Username", "Password",
	"Cluster", "Routes", "Tags", "TLSTimeout", "LameDuckDuration", "LameDuckGracePeriod", "CertFile", "KeyFile", "CAFile"}

// The tests need the types below to compile.
type (
	ClusterOpts struct {
		Name, Host string
		Port       int
	}
	User struct {
		Username, Password string
		Permissions        *Permissions
	}
	Permissions       struct{ Publish, Subscribe *SubjectPermission }
	SubjectPermission struct{ Allow []string }
	NkeyUser          struct{ Nkey string }
	Account           struct{ Name string }
	MemAccResolver    struct{}
	TLSConfigOpts     struct {
		CertFile, KeyFile, CaFile string
		Verify                    bool
	}
)

// unsupported ends a test that configures nats-server in a way that Ringpost cannot follow.
func unsupported(what string) {
	panic("the stand-in for nats-server does not support " + what)
}

func (o *Options) check() {
	value := reflect.ValueOf(*o)
	for i := range value.NumField() {
		name := value.Type().Field(i).Name
		if !value.Field(i).IsZero() && !slices.Contains(supported, name) {
			unsupported("the option " + name)
		}
	}
	if len(o.Routes) > 0 && !o.JetStream {
		unsupported("routes that are added to a running server")
	}
}

// Clone returns a copy of the options.
func (o *Options) Clone() *Options {
	clone := *o
	return &clone
}

// Store accepts the JWT of an account, for a test that ends when it starts its server.
func (*MemAccResolver) Store(name, jwt string) error { return nil }

// GenTLSConfig loads a certificate, which some tests need for servers of their own.
func GenTLSConfig(o *TLSConfigOpts) (*tls.Config, error) {
	certificate, err := tls.LoadX509KeyPair(o.CertFile, o.KeyFile)
	return &tls.Config{Certificates: []tls.Certificate{certificate}}, err
}

// RoutesFromStr parses URLs that are separated by commas.
func RoutesFromStr(text string) []*url.URL {
	var routes []*url.URL
	for _, item := range strings.Split(text, ",") {
		routes = append(routes, must(url.Parse(strings.TrimSpace(item))))
	}
	return routes
}

// ReadConfig reads the simple configuration files of the tests. The nesting of the keys is ignored.
func ReadConfig(path string) *Options {
	text := regexp.MustCompile(`#.*`).ReplaceAllString(string(must(os.ReadFile(path))), "")
	pairs := regexp.MustCompile(`(\w+)[ \t]*[:= ][ \t]*"?([^\s,"{}]*)`).FindAllStringSubmatch(text, -1)
	o := &Options{Host: "127.0.0.1", Port: 4222}
	for _, pair := range pairs {
		o.set(pair[1], pair[2])
	}
	return o
}

func (o *Options) set(key, value string) {
	texts := map[string]*string{"net": &o.Host, "server_name": &o.ServerName, "store_dir": &o.StoreDir,
		"user": &o.Username, "password": &o.Password, "cert_file": &o.CertFile, "key_file": &o.KeyFile, "ca_file": &o.CAFile}
	if field, found := texts[key]; found {
		*field = value
		return
	}
	switch key {
	case "listen":
		host, port, _ := net.SplitHostPort(value)
		o.Host, o.Port = host, must(strconv.Atoi(port))
	case "port":
		o.Port = must(strconv.Atoi(value))
	case "max_connections":
		o.MaxConn = must(strconv.Atoi(value))
	case "jetstream":
		o.JetStream = true
	case "tls", "verify", "authorization", "timeout", "max_mem_store", "max_file_store":
		// These keys only enclose others, or have no effect on the outcome of a test.
	default:
		unsupported("the configuration key " + key)
	}
}

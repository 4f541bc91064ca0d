// SPDX-License-Identifier: Apache-2.0

// Package server stands in for the package of nats-server with the same name, and runs the program that the
// environment variable RINGPOSTD names. It has only what the tests of nats.go use.
package server

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	// VERSION is the version that ringpostd reports.
	VERSION                    = "2.10.0"
	JSApiLevel                 = 0
	JSApiStreamLeaderStepDownT = "$JS.API.STREAM.LEADER.STEPDOWN.%s"

	startLimit   = time.Minute
	rootPassword = "root-password"

	// A crash may lose the acks of this last period, as docs/reference/guarantees.md says under "Deliveries".
	unstoredAcksPeriod = 120 * time.Millisecond
)

// Server is a running ringpostd.
type Server struct {
	options  *Options
	etcdURL  string
	process  *exec.Cmd
	waitOnce sync.Once
}

// JetStreamConfig tells a test which folder to remove, or to use again after a restart.
type JetStreamConfig struct{ StoreDir string }

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func freePort() int {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	return listener.Addr().(*net.TCPAddr).Port
}

func secretFile(text string) string {
	path := filepath.Join(must(os.MkdirTemp("", "secret")), "file")
	check(os.WriteFile(path, []byte(text), 0o600))
	return path
}

// Start runs a node. Like nats-server, it writes the port that it has chosen to the options.
func Start(o *Options) *Server {
	o.check()
	if o.Port == -1 {
		o.Port = freePort()
	}
	if o.Cluster.Port == -1 {
		unsupported("routes")
	}
	if o.JetStream && o.StoreDir == "" {
		o.StoreDir = must(os.MkdirTemp("", "store"))
	}
	s := &Server{options: o.Clone(), etcdURL: fmt.Sprint("http://127.0.0.1:", freePort())}
	log := must(os.CreateTemp("", "ringpostd-*.log"))
	defer log.Close()
	s.process = exec.Command(os.Getenv("RINGPOSTD"), s.flags()...)
	s.process.Stderr = log
	check(s.process.Start())
	// A member of a cluster cannot become ready before the test has started the other members.
	if len(o.Routes) == 0 {
		awaitReady(log.Name())
	} else {
		memberLogs.Store(strconv.Itoa(o.Cluster.Port), log.Name())
	}
	if len(o.Routes) > 0 && o.isLastMember() {
		o.awaitMembers()
	}
	if o.Username != "" {
		s.etcdctl("user", "add", o.Username+":"+o.Password)
		s.etcdctl("user", "grant-role", o.Username, "root")
	}
	return s
}

// memberLogs maps the peer port of each member to the member's latest log.
var memberLogs sync.Map

// awaitMembers waits for all members, because the founders open their listeners at about the same time.
func (o *Options) awaitMembers() {
	for _, route := range o.Routes {
		if log, ok := memberLogs.Load(route.Port()); ok {
			awaitReady(log.(string))
		}
	}
}

func (o *Options) isLastMember() bool {
	return o.Routes[len(o.Routes)-1].Port() == strconv.Itoa(o.Cluster.Port)
}

func awaitReady(log string) {
	for end := time.Now().Add(startLimit); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if strings.Contains(string(must(os.ReadFile(log))), "ready:") {
			return
		}
	}
	panic("ringpostd has not become ready")
}

func (s *Server) flags() []string {
	o := s.options
	flags := []string{
		"--nats-listen=" + net.JoinHostPort(o.Host, strconv.Itoa(o.Port)),
		"--nats-as-workqueue=*",
		"--listen-client-urls=" + s.etcdURL,
		"--admin-socket=" + filepath.Join(must(os.MkdirTemp("", "admin")), "socket"),
		"--limits-message-bytes=1048576",
		"--limits-queue-memory-bytes=67108864",
	}
	if o.ServerName != "" {
		flags = append(flags, "--name="+o.ServerName)
	}
	if o.MaxConn > 0 {
		flags = append(flags, fmt.Sprint("--nats-connections=", o.MaxConn))
	}
	if o.Username != "" {
		flags = append(flags, "--auth-required=true", "--auth-bcrypt-cost=4",
			"--auth-root-password-file="+secretFile(rootPassword))
	}
	if o.CertFile != "" {
		flags = append(flags, "--nats-tls=true", "--tls-cert-file="+o.CertFile, "--tls-key-file="+o.KeyFile,
			"--tls-ca-file="+o.CAFile)
	}
	if o.JetStream {
		flags = append(flags, "--data-dir="+filepath.Join(o.StoreDir, "data"), "--queues-disk-reserve-bytes=1048576")
	} else {
		flags = append(flags, "--data-dir=")
	}
	return append(flags, o.clusterFlags()...)
}

// clusterFlags makes each route a member. The tests list all members, and name them NODE_0, NODE_1 and so on.
func (o *Options) clusterFlags() []string {
	var members []string
	for i, route := range o.Routes {
		members = append(members, fmt.Sprintf("NODE_%d=http://%s", i, route.Host))
	}
	if len(members) == 0 {
		return nil
	}
	return []string{
		"--initial-cluster=" + strings.Join(members, ","),
		fmt.Sprint("--links-listen=", freePort()),
		"--links-secret-file=" + secretFile(strings.Repeat("secret", 8)),
	}
}

func (s *Server) etcdctl(arguments ...string) {
	common := []string{"--endpoints", s.etcdURL, "--user", "root:" + rootPassword}
	must(exec.Command("etcdctl", append(common, arguments...)...).Output())
}

// Shutdown kills the node, because a graceful stop would announce lame-duck mode first.
// The tests expect that the acks which they have sent survive, because nats-server stores them when it shuts down.
func (s *Server) Shutdown() {
	if s.options.JetStream {
		time.Sleep(unstoredAcksPeriod)
	}
	s.process.Process.Kill()
	s.WaitForShutdown()
}

// LameDuckShutdown stops the node gracefully.
func (s *Server) LameDuckShutdown() {
	s.process.Process.Signal(syscall.SIGTERM)
	s.WaitForShutdown()
}

// WaitForShutdown returns when the process has ended.
func (s *Server) WaitForShutdown() { s.waitOnce.Do(func() { s.process.Wait() }) }

// Addr returns the address of the NATS listener.
func (s *Server) Addr() net.Addr {
	return must(net.ResolveTCPAddr("tcp", net.JoinHostPort(s.options.Host, strconv.Itoa(s.options.Port))))
}

// ClientURL returns the URL of the NATS listener.
func (s *Server) ClientURL() string {
	scheme := "nats://"
	if s.options.CertFile != "" {
		scheme = "tls://"
	}
	return scheme + net.JoinHostPort(s.options.Host, strconv.Itoa(s.options.Port))
}

// JetStreamConfig returns nil unless the test has asked for JetStream.
func (s *Server) JetStreamConfig() *JetStreamConfig {
	if !s.options.JetStream {
		return nil
	}
	return &JetStreamConfig{StoreDir: s.options.StoreDir}
}

// EnableJetStream does nothing, because the listener always serves JetStream.
func (s *Server) EnableJetStream(*JetStreamConfig) error { return nil }

// NumClients returns the number of NATS connections, from the node's metrics.
func (s *Server) NumClients() int {
	request := must(http.NewRequest("GET", s.etcdURL+"/metrics", nil))
	request.SetBasicAuth("root", rootPassword)
	response := must(http.DefaultClient.Do(request))
	defer response.Body.Close()
	metrics := must(io.ReadAll(response.Body))
	match := regexp.MustCompile(`(?m)^ringpost_nats_connections (\d+)`).FindSubmatch(metrics)
	return must(strconv.Atoi(string(match[1])))
}

// Ringpost has no counterparts to the methods below.

func (s *Server) ClusterAddr() *net.TCPAddr              { unsupported("routes"); return nil }
func (s *Server) NumRoutes() int                         { unsupported("routes"); return 0 }
func (s *Server) Reload() error                          { unsupported("a reload"); return nil }
func (s *Server) ReloadOptions(*Options) error           { unsupported("a reload"); return nil }
func (s *Server) LookupAccount(string) (*Account, error) { unsupported("accounts"); return nil, nil }
func (s *Server) SetAccountResolver(*MemAccResolver)     { unsupported("accounts") }
func (s *Server) UpdateAccountClaims(*Account, any)      { unsupported("accounts") }
func (s *Server) InProcessConn() (net.Conn, error) {
	unsupported("connections within the process")
	return nil, nil
}

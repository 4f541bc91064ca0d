// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"
)

// socketBufferExcess is more than the buffers of both ends of a connection take.
const socketBufferExcess = 1 << 20

func socketPair(t *testing.T) (dialed, accepted *socket) {
	asSocket := func(conn net.Conn, err error) *socket {
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		s := conn.(*socket)
		if err := errors.Join(s.SetReadBuffer(socketBufferExcess/8), s.SetWriteBuffer(socketBufferExcess/8)); err != nil {
			t.Fatal(err)
		}
		return s
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	dialed = asSocket(dialSocket(t.Context(), "tcp", listener.Addr().String()))
	return dialed, asSocket(socketOf(listener.Accept()))
}

func TestSocketCarriesMoreThanItsBuffersAndThenEnds(t *testing.T) {
	sender, receiver := socketPair(t)
	sent := make([]byte, socketBufferExcess)
	rand.Read(sent)
	go func() {
		if n, err := sender.Write(sent); n != len(sent) || err != nil {
			t.Errorf("Write returns %d, %v", n, err)
		}
		sender.Close()
	}()
	if received, err := io.ReadAll(receiver); !bytes.Equal(received, sent) || err != nil {
		t.Errorf("ReadAll returns %d bytes, %v", len(received), err)
	}
}

func TestSocketKeepsItsDeadlines(t *testing.T) {
	s, _ := socketPair(t)
	_ = s.SetDeadline(time.Now().Add(20 * time.Millisecond))
	if n, err := s.Write(make([]byte, socketBufferExcess)); n == socketBufferExcess || !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("Write returns %d, %v", n, err)
	}
	// net/http recognizes its own interruption of a read in this way.
	_, err := s.Read(make([]byte, 1))
	if netError, ok := err.(net.Error); !ok || !netError.Timeout() {
		t.Errorf("Read returns %v", err)
	}
}

func TestSocketRenewsTheDeadlineOfAWriteThatAdvances(t *testing.T) {
	s, _ := socketPair(t)
	s.pieceTimeout = 20 * time.Millisecond
	// The write has no other deadline, and stalls when it has filled the buffers.
	if n, err := s.Write(make([]byte, socketBufferExcess)); n < pieceBytes || !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("Write returns %d, %v", n, err)
	}
}

func TestSocketReportsAResetAndAClose(t *testing.T) {
	s, peer := socketPair(t)
	_ = peer.SetLinger(0)
	go peer.Close()
	if _, err := peer.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Read of the closed end returns %v", err)
	}
	if _, err := s.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("Read returns %v", err)
	}
	if _, err := s.Write([]byte("x")); !errors.Is(err, syscall.EPIPE) {
		t.Errorf("Write returns %v", err)
	}
}

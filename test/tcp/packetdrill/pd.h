/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A socket layer for packetdrill, on top of a TCP stack with a virtual clock. See
 * test/tcp/README.md.
 *
 *   sysctl.c    flags, sysctl settings and the stack's configuration
 *   clock.c     virtual time, blocking, and packets in and out
 *   sock.c      descriptors, the stack's events, Nagle's algorithm and corking
 *   calls.c     socket, bind, listen, accept, connect, close, shutdown
 *   io.c        reading, writing and splice
 *   option.c    getsockopt, setsockopt, fcntl, ioctl
 *   errqueue.c  the error queue for MSG_ZEROCOPY and SO_TIMESTAMPING
 *   info.c      TCP_INFO
 *   poll.c      poll and epoll
 *   init.c      the function table
 *
 * A call on a secondary thread blocks until another thread makes it ready, and finishes before that
 * thread continues. A call that would block the main thread advances the virtual clock instead.
 *
 * Functions whose first parameter is `u` are entries of the table in interface.h. They take pd.lock
 * and behave like the system call of the same name. All other functions require pd.lock.
 */

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <poll.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/uio.h>

#include "rig.h"

#define PD_SOCKS_MAX 512
#define PD_FDS_MAX 4096
#define PD_BACKLOG_MAX 128
#define PD_WATCHES_MAX 64
#define PD_RECORDS_MAX 64
#define PD_NEVER UINT64_MAX

enum pd_state { PD_FREE, PD_NEW, PD_LISTEN, PD_CONNECTING, PD_CONNECTED, PD_ENDED, PD_EPOLL };

enum pd_spent { PD_SPENT_IDLE, PD_SPENT_BUSY, PD_SPENT_WINDOW, PD_SPENT_BUFFER, PD_SPENT_COUNT };

/** Statistics from the packets on the wire, for TCP_INFO. */
struct pd_wire {
	uint32_t segs_in, segs_out, data_in, data_out;
	uint64_t bytes_out, bytes_again;
	uint32_t end; /* sequence number after the highest byte sent */
	bool end_known;
	enum pd_spent spent; /* the activity since counted_ns */
	uint64_t counted_ns, spent_ns[PD_SPENT_COUNT];
	uint64_t opened_ns, last_data_out_ns, last_data_in_ns, last_ack_in_ns;
};

struct pd_options {
	int rcvbuf, sndbuf; /* as set, or 0; getsockopt() reports twice the value */
	int reuse, keepalive, nodelay, cork, maxseg, user_timeout_ms, quickack;
	int keep_idle, keep_interval, keep_count;
	int linger_on, linger_s, rcvlowat, no_check, priority, tos, ttl, hops, defer_accept,
		syn_count;
	int linger2, window_clamp, v6only, mark, broadcast, timestamp, zerocopy, notsent_lowat, inq;
	int timestamping, mtu_discover, kept; /* `kept` stores options that have no effect */
	uint64_t rcvtimeo_ns, sndtimeo_ns;    /* 0 for no timeout */
	char congestion[16];
};

struct pd_watch {
	int fd;
	struct epoll_event event;
	uint64_t seen; /* for EPOLLET: the socket's `changes` at the last report */
	bool disabled; /* EPOLLONESHOT has fired */
};

/*
 * The kinds of error queue entries. A pd_pending becomes a pd_notice when its bytes are sent or
 * acknowledged.
 */
enum pd_notice_kind { PD_NOTICE_ZEROCOPY, PD_NOTICE_SCHED, PD_NOTICE_SENT, PD_NOTICE_ACKED };

struct pd_notice {
	enum pd_notice_kind kind;
	uint32_t lo, hi;
	uint64_t at_ns;
};

struct pd_pending {
	enum pd_notice_kind kind;
	uint32_t id;
	uint64_t end; /* stream offset after the send */
};

struct pd_sock {
	enum pd_state state;
	int fd; /* -1 before accept() and after close() */
	int domain;
	bool nonblock;
	struct rp_endpoint local, peer; /* family 0 if not bound or not connected */
	struct rp_conn *conn;
	int error; /* SO_ERROR */
	bool peer_fin, rd_shut, wr_shut;
	bool fin_wanted; /* send a FIN after all data has been pushed */
	bool orphan;	 /* close() was called */
	bool opened;	 /* the handshake completed */
	uint64_t changes;
	uint8_t *rx, *tx;
	size_t rx_length, rx_size, tx_length, tx_size;
	uint64_t pushed;     /* bytes given to the stack */
	uint64_t small_end;  /* `pushed` after the last partial segment */
	uint64_t cork_ns;    /* a corked partial segment waits until this time */
	bool more;	     /* MSG_MORE */
	bool flush;	     /* push pending data once, even if corked */
	uint64_t more_acked; /* acknowledged bytes at the time of the MSG_MORE write */
	/* Stream offsets of unsent MSG_EOR records. No segment crosses such an offset. */
	uint64_t records[PD_RECORDS_MAX];
	unsigned record_count;
	bool full; /* a write found the buffer full, so free space is a new event */
	struct pd_options opt;
	struct pd_wire wire;
	struct pd_pending *pending;
	struct pd_notice *notices;
	uint32_t pending_count, notice_count, zerocopy_next;
	uint64_t timestamp_base; /* stream offset when SOF_TIMESTAMPING_OPT_ID was set */
	/* Listeners only. */
	int backlog;
	struct pd_sock *queue[PD_BACKLOG_MAX];
	unsigned queued;
	/* Epoll descriptors only. */
	struct pd_watch *watches;
	unsigned watch_count;
};

struct pd_packet {
	struct pd_packet *next;
	uint64_t at_ns;
	uint32_t length;
	uint8_t data[];
};

struct pd_waiter {
	struct pd_waiter *next;
	bool (*ready)(void *ctx);
	void *ctx;
	uint64_t deadline_ns;
	bool woken;
};

struct pd_sysctls {
	bool classic;
	struct rp_endpoint local4, local6;
	uint16_t mtu;
	struct rp_tcp_config tcp;
	int rmem[3], wmem[3];
	int retries2;
	char congestion[16];
	int ecn, keep_idle, keep_interval, keep_count;
	bool read;
};

struct pd {
	pthread_mutex_t lock;
	pthread_cond_t changed, finished;
	pthread_t main_thread;
	struct pd_waiter *waiters;
	struct pd_sysctls sysctls;
	struct rig *rig;
	uint64_t now_ns; /* the clock before the stack exists */
	struct pd_packet *out_first, **out_last;
	struct pd_sock socks[PD_SOCKS_MAX];
	struct pd_sock *by_fd[PD_FDS_MAX];
};

extern struct pd pd;

/* sysctl.c */

/** Sets the default sysctl values and parses packetdrill's flags. */
void pd_sysctls_init(const char *flags);

/** Reads the sysctl settings from the file that $STACK_SYSCTLS names, at most once. */
void pd_sysctls_read(void);

/**
 * Creates the stack from a socket's options and local address, unless it exists. Returns 0 or
 * -errno.
 */
int pd_stack(const struct pd_sock *s, const struct rp_endpoint *local);

/** Translates a socket's options into the stack's connection options. */
struct rp_conn_options pd_conn_options(const struct pd_sock *s);

/** Returns the keepalive parameters from the socket's options or the sysctl defaults. */
void pd_keepalive(
	const struct pd_sock *s, uint64_t *idle_ns, uint64_t *interval_ns, uint32_t *probes);

/* clock.c */

/** Returns the virtual time in nanoseconds. */
uint64_t pd_now(void);

/** Advances the virtual clock to until_ns and runs all timers on the way. */
void pd_run(uint64_t until_ns);

/**
 * Runs the stack and finishes the blocked calls that became ready. Called after any change to a
 * socket.
 */
void pd_settle(void);

/** Blocks until ready(ctx) is true. Returns false if the deadline passed first. */
bool pd_block(bool (*ready)(void *ctx), void *ctx, uint64_t deadline_ns);

/** Adds the elapsed time to a connected socket's busy and limited counters. */
void pd_chrono(struct pd_sock *s);

/** Queues a copy of a packet from the stack for pd_netdev_receive(). */
void pd_on_packet(void *ctx, const uint8_t *packet, uint32_t length);

/** Entries of the function table for packets and time. */
int pd_netdev_send(void *u, const void *buf, size_t count);
int pd_netdev_receive(void *u, void *buf, size_t *count, long long *time_us);
int pd_usleep(void *u, useconds_t us);
int pd_gettimeofday(void *u, struct timeval *tv, struct timezone *tz);

/* sock.c */

/**
 * Allocates a socket, with a descriptor if `fd` is true. Returns NULL and sets errno on failure.
 */
struct pd_sock *pd_sock_new(enum pd_state state, bool fd);

/** Gives a socket a real descriptor. Returns 0, or -1 with errno set. */
int pd_sock_open(struct pd_sock *s);

/** Returns the emulated socket of a descriptor, or NULL. */
struct pd_sock *pd_sock_of(int fd);

/** Closes a socket's descriptor and frees its buffers and its slot. */
void pd_sock_free(struct pd_sock *s);

/** Returns the socket of a descriptor, or NULL with errno set to EBADF or ENOTSOCK. */
struct pd_sock *pd_sock_get(int fd);

/** Records a state change of a socket, for edge-triggered epoll. */
void pd_changed(struct pd_sock *s);

/** Passes buffered data to the stack, as far as Nagle's algorithm and corking allow. */
void pd_push(struct pd_sock *s);

/** Returns the written bytes that the peer has not acknowledged. */
uint32_t pd_outstanding(const struct pd_sock *s);

/** Returns the total bytes that the peer has acknowledged. */
uint64_t pd_acked(const struct pd_sock *s);

/** Returns true if at least a third of the send buffer is free. */
bool pd_writable(const struct pd_sock *s);
extern const struct rp_conn_events pd_events;

/** Creates the socket of a new connection and adds it to the listener's accept queue. */
int pd_on_accept(void *ctx, struct rp_conn *c, const struct rp_endpoint *peer,
	const struct rp_conn_events **events, void **conn_ctx, uint64_t now_ns);

/** Returns and clears the socket's pending error. */
int pd_take_error(struct pd_sock *s);

/** Sets errno and returns -1. */
int pd_fail(int error);

/* calls.c */

int pd_socket(void *u, int domain, int type, int protocol);
int pd_bind(void *u, int fd, const struct sockaddr *addr, socklen_t length);
int pd_listen(void *u, int fd, int backlog);
int pd_accept(void *u, int fd, struct sockaddr *addr, socklen_t *length);
int pd_connect(void *u, int fd, const struct sockaddr *addr, socklen_t length);
int pd_close(void *u, int fd);
int pd_shutdown(void *u, int fd, int how);

/** Restarts a listener, so that changed options apply to future connections. */
void pd_relisten(struct pd_sock *s);

/** Converts an endpoint to a sockaddr of the socket's family. */
void pd_address(const struct pd_sock *s, const struct rp_endpoint *e, struct sockaddr *addr,
	socklen_t *length);

/* io.c */

ssize_t pd_read(void *u, int fd, void *buf, size_t count);
ssize_t pd_readv(void *u, int fd, const struct iovec *iov, int iovcnt);
ssize_t pd_recv(void *u, int fd, void *buf, size_t length, int flags);
ssize_t pd_recvfrom(void *u, int fd, void *buf, size_t length, int flags, struct sockaddr *addr,
	socklen_t *addr_length);
ssize_t pd_recvmsg(void *u, int fd, struct msghdr *msg, int flags);
ssize_t pd_write(void *u, int fd, const void *buf, size_t count);
ssize_t pd_writev(void *u, int fd, const struct iovec *iov, int iovcnt);
ssize_t pd_send(void *u, int fd, const void *buf, size_t length, int flags);
ssize_t pd_sendto(void *u, int fd, const void *buf, size_t length, int flags,
	const struct sockaddr *addr, socklen_t addr_length);
ssize_t pd_sendmsg(void *u, int fd, const struct msghdr *msg, int flags);
ssize_t pd_splice(void *u, int fd_in, loff_t *off_in, int fd_out, loff_t *off_out, size_t length,
	unsigned flags);

/* option.c */

int pd_getsockopt(void *u, int fd, int level, int name, void *value, socklen_t *length);
int pd_setsockopt(void *u, int fd, int level, int name, const void *value, socklen_t length);
int pd_fcntl(void *u, int fd, int cmd, ...);
int pd_ioctl(void *u, int fd, unsigned long request, ...);

/* errqueue.c */

/** Frees a socket's pending and queued error queue entries. */
void pd_errqueue_free(struct pd_sock *s);

/** Registers the notifications for a send that ends at stream offset `end`. */
void pd_errqueue_sent(struct pd_sock *s, uint64_t end, int flags);

/** Queues the notifications whose bytes have been sent or acknowledged. */
void pd_errqueue_poll(struct pd_sock *s);

/** Implements recvmsg() with MSG_ERRQUEUE. Returns 0, or -1 with errno set to EAGAIN. */
ssize_t pd_errqueue_read(struct pd_sock *s, struct msghdr *msg);

/* info.c */

/** Writes up to `space` bytes of struct tcp_info, and returns their number. */
size_t pd_tcp_info(struct pd_sock *s, void *out, size_t space);

/* poll.c */

/** Returns the poll events of a socket, as Linux's tcp_poll() computes them. */
uint32_t pd_poll_mask(const struct pd_sock *s);
int pd_poll(void *u, struct pollfd *fds, nfds_t n, int timeout_ms);
int pd_epoll_create(void *u, int size);
int pd_epoll_ctl(void *u, int epfd, int op, int fd, struct epoll_event *event);
int pd_epoll_wait(void *u, int epfd, struct epoll_event *events, int max, int timeout_ms);

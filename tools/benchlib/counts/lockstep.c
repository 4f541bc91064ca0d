/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A library that lockstep.py preloads into two ringperf processes under callgrind.
 *
 * Once the file "go" exists, the two shards take turns on a virtual clock. A turn is one loop
 * iteration, from one poll of the port to the next. The library logs the packets that the shard
 * sends, and makes callgrind dump a profile after each counted turn.
 *
 * lockstep.py defines these macros:
 *
 *   TURN_STARTS_NS          the start of each turn within a period, as a list
 *   PERIOD_NS               the length of a period
 *   FIRST_TURN, LAST_TURN   the turns to profile; the process stops after the last one
 *   TOKEN_GAP_NS            the time between a worker's response chunks, or 0
 */

#include <dlfcn.h>
#include <errno.h>
#include <semaphore.h>
#include <stdbool.h>
#include <sys/epoll.h>
#include <unistd.h>

#include <rte_ethdev.h>
#include <valgrind/callgrind.h>

#define NS_PER_S 1000000000ull
#define NS_PER_MS 1000000
#define PERIOD_TURNS RTE_DIM(turn_starts_ns)
#define NEXT(function) ((typeof(&function))dlsym(RTLD_NEXT, #function))

/** An entry of the log, which the packet follows. An entry without a packet ends its turn. */
struct entry {
	uint32_t turn;
	uint32_t packet_bytes;
	uint32_t shard_clock_reads, client_clock_reads;
};

static const uint64_t turn_starts_ns[] = {TURN_STARTS_NS};
static eth_rx_burst_t device_rx;
static eth_tx_burst_t device_tx;
static int own_turn_fd, other_turn_fd, log_fd;
static __thread bool is_shard;
/** The current turn, or 0 before the first. */
static _Atomic uint32_t turn;
static uint32_t shard_clock_reads, client_clock_reads;

static uint64_t elapsed_ns(void)
{
	return turn / PERIOD_TURNS * PERIOD_NS + turn_starts_ns[turn % PERIOD_TURNS];
}

/* The shard's clock continues from its last real value. */
uint64_t I_WRAP_SONAME_FNNAME_ZU(NONE, rp_clock_now)(void)
{
	static uint64_t start_ns;
	struct timespec time;
	uint64_t now_ns;

	if (is_shard && turn > 0) {
		shard_clock_reads++;
		return start_ns + elapsed_ns();
	}
	/* The original function would read the client's clock below. */
	NEXT(clock_gettime)(CLOCK_MONOTONIC, &time);
	now_ns = time.tv_sec * NS_PER_S + time.tv_nsec;
	if (is_shard)
		start_ns = now_ns;
	return now_ns;
}

/* The client's clock stands still at first, so that its schedule starts together with a period. */
int clock_gettime(clockid_t clock, struct timespec *time)
{
	static typeof(&clock_gettime) real;
	static uint64_t start_ns;
	uint64_t now_ns;

	if (!real)
		real = NEXT(clock_gettime);
	if (!is_shard || clock == CLOCK_REALTIME)
		return real(clock, time);
	if (start_ns == 0) {
		/* The clock must not be behind any time that the main thread reads at the start. */
		real(clock, time);
		start_ns = (time->tv_sec + 100) * NS_PER_S;
	}
	client_clock_reads++;
	now_ns = start_ns + (turn < PERIOD_TURNS ? 0 : elapsed_ns());
	*time = (struct timespec){now_ns / NS_PER_S, now_ns % NS_PER_S};
	return 0;
}

#if TOKEN_GAP_NS > 0
/* Backpressure makes the worker wait until its next token is due. */
long I_WRAP_SONAME_FNNAME_ZU(Za, rp_client_respond)(
	void *consumer, uint64_t id, const void *data, size_t bytes, long last)
{
	static uint64_t due_ns;
	OrigFn real;
	long rc;

	VALGRIND_GET_ORIG_FN(real);
	if (elapsed_ns() < due_ns)
		return -EAGAIN;
	due_ns = elapsed_ns() + TOKEN_GAP_NS;
	CALL_FN_W_5W(rc, real, consumer, id, data, bytes, last);
	return rc;
}
#endif

/* ringperf waits here for its node. The client must also wait until a file exists. */
int sem_wait(sem_t *semaphore)
{
	while (gettid() == getpid() && access(getenv("LOCKSTEP_AWAIT"), F_OK) != 0)
		usleep(100000);
	return NEXT(sem_wait)(semaphore);
}

/* The control thread stops when the turns begin, because its requests follow the real clock. */
int epoll_pwait2(int fd, struct epoll_event *events, int max, const struct timespec *timeout,
	const sigset_t *mask)
{
	int timeout_ms = -1;

	while (turn > 0 && !is_shard)
		pause();
	if (timeout)
		timeout_ms =
			timeout->tv_sec * 1000 + (timeout->tv_nsec + NS_PER_MS - 1) / NS_PER_MS;
	return epoll_wait(fd, events, max, timeout_ms);
}

static void write_all(int fd, const void *data, size_t bytes)
{
	if (write(fd, data, bytes) != (ssize_t)bytes)
		abort();
}

static void log_entry(const struct rte_mbuf *packet)
{
	const struct entry entry = {
		turn, packet ? packet->pkt_len : 0, shard_clock_reads, client_clock_reads};

	write_all(log_fd, &entry, sizeof(entry));
	for (const struct rte_mbuf *part = packet; part; part = part->next)
		write_all(log_fd, rte_pktmbuf_mtod(part, void *), part->data_len);
}

static void toggle_counting(void)
{
	if (turn >= FIRST_TURN)
		CALLGRIND_TOGGLE_COLLECT;
}

static void end_turn(void)
{
	toggle_counting();
	if (turn >= FIRST_TURN)
		CALLGRIND_DUMP_STATS;
	log_entry(NULL);
	write_all(other_turn_fd, ".", 1);
	while (turn == LAST_TURN)
		pause();
}

static void begin_turn(void)
{
	char baton;

	while (read(own_turn_fd, &baton, 1) != 1)
		continue;
	shard_clock_reads = 0;
	client_clock_reads = 0;
	turn++;
	if (turn == FIRST_TURN - 2 * PERIOD_TURNS)
		CALLGRIND_START_INSTRUMENTATION;
	toggle_counting();
}

static uint16_t on_rx(void *queue, struct rte_mbuf **packets, uint16_t max)
{
	if (!is_shard) {
		cpu_set_t all;

		/* A busy machine finishes sooner if the shard may use any CPU. */
		memset(&all, 0xff, sizeof(all));
		sched_setaffinity(0, sizeof(all), &all);
		is_shard = true;
	}
	if (turn > 0)
		end_turn();
	if (turn > 0 || access("go", F_OK) == 0)
		begin_turn();
	else
		usleep(5000);
	return device_rx(queue, packets, max);
}

static uint16_t on_tx(void *queue, struct rte_mbuf **packets, uint16_t count)
{
	toggle_counting();
	for (unsigned i = 0; i < count; i++)
		log_entry(packets[i]);
	toggle_counting();
	return device_tx(queue, packets, count);
}

int rte_eth_dev_start(uint16_t port)
{
	/* The launchers of valgrind also load this library, and lack DPDK's symbols. */
	struct rte_eth_fp_ops *ports = dlsym(RTLD_DEFAULT, "rte_eth_fp_ops");
	struct rte_eth_fp_ops *ops = &ports[port];
	int rc = NEXT(rte_eth_dev_start)(port);

	sscanf(getenv("LOCKSTEP_FDS"), "%d %d %d", &own_turn_fd, &other_turn_fd, &log_fd);
	if (rc == 0 && ops->rx_pkt_burst != on_rx) {
		device_rx = ops->rx_pkt_burst;
		device_tx = ops->tx_pkt_burst;
		ops->rx_pkt_burst = on_rx;
		ops->tx_pkt_burst = on_tx;
	}
	return rc;
}

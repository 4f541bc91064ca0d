/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The driver of libringpost. drivers.py describes the arguments, the input and the output. The
 * server is the path of a node's socket. The stall of a reader stops the whole client.
 */
#include <err.h>
#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include <zlib.h>

#include <ringpost/client.h>

#define TASKS_MAX 256
#define HEADERS_MAX 8
#define LINE_BYTES 1024
#define SENT_BYTES_MIN 4096

/* A delivery of the worker, or an operation of the requester. */
struct task {
	uint64_t id; /* 0 if the entry is free. */
	char line[LINE_BYTES];
	const char *name;
	size_t bytes; /* The size of `data`, or of the joined response so far. */
	unsigned chunks;

	/* The worker's fields. */
	char *data, *step, *later_steps;
	bool is_job, ended, revoked;
	uint64_t job_id, waited_us;
	unsigned attempt, chunks_of_step;
	uint64_t resume_ms;

	/* The requester's fields. */
	const char *stall;
	bool joined, left;
	unsigned leave;
	uLong crc;
};

static struct rp_client *client;
static struct rp_client_consumer *consumer;
static struct task tasks[TASKS_MAX];
static volatile sig_atomic_t stopping, slot_signals;
static unsigned slots;

static struct task *task_find(uint64_t id)
{
	for (struct task *t = tasks; t < tasks + TASKS_MAX; t++)
		if (t->id == id && !t->revoked)
			return t;
	if (id == 0)
		errx(1, "more than %d tasks are running", TASKS_MAX);
	return NULL;
}

static void task_free(struct task *t)
{
	free(t->data);
	memset(t, 0, sizeof(*t));
}

static uint64_t now_ms(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC, &now);
	return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
}

static uLong checksum(uLong crc, const void *data, size_t bytes)
{
	return bytes ? crc32_z(crc, data, bytes) : crc;
}

/* ---- The worker ---- */

static int compare_texts(const void *a, const void *b)
{
	return strcmp(a, b);
}

static void worker_start(const struct rp_client_event *e)
{
	struct task *t = task_find(0);
	char headers[HEADERS_MAX][LINE_BYTES];
	struct rp_client_header h;
	size_t count = 0, position = 0;

	*t = (struct task){.id = e->id, .bytes = e->value_bytes, .attempt = e->count};
	t->is_job = e->left_us > 0;
	t->job_id = e->job_id;
	t->waited_us = e->waited_us;
	t->data = calloc(1, t->bytes + 1);
	if (t->bytes)
		memcpy(t->data, e->value, t->bytes);
	snprintf(t->line, sizeof(t->line), "%s", t->bytes ? t->data : "- echo");
	t->line[strcspn(t->line, "\n")] = '\0';
	t->name = strtok_r(t->line, " ", &t->later_steps);
	t->step = strtok_r(NULL, " ", &t->later_steps);

	while (count < HEADERS_MAX && rp_client_header_next(e, &position, &h))
		snprintf(headers[count++], LINE_BYTES, "%.*s:%.*s", (int)h.name_bytes, h.name,
			(int)h.value_bytes, h.value);
	qsort(headers, count, LINE_BYTES, compare_texts);
	printf("start %s %u %" PRIu64 " %zu %lu", t->name, t->attempt, (e->left_us + 999) / 1000,
		t->bytes, checksum(0, t->data, t->bytes));
	for (size_t i = 0; i < count; i++)
		printf("%c%s", i ? ',' : ' ', headers[i]);
	puts(count ? "" : " -");
}

/* Sends the next chunk. Returns false if the worker has to wait. */
static bool worker_chunk(struct task *t, size_t size)
{
	char text[16], *chunk = malloc(size + 1);
	size_t period = (size_t)snprintf(text, sizeof(text), "%u ", t->chunks);

	for (size_t i = 0; i < size; i++)
		chunk[i] = text[i % period];
	int64_t rc = rp_client_respond(consumer, t->id, chunk, size, false);

	free(chunk);
	if (rc < 0)
		return false;
	if (size >= SENT_BYTES_MIN)
		printf("sent %s %u\n", t->name, t->chunks);
	t->chunks++;
	return true;
}

static void worker_fail(struct task *t, const char *code, const char *reason)
{
	if ((t->is_job ? rp_client_fail(consumer, t->id, code, reason)
		       : rp_client_retry(consumer, t->id, 100, reason)) != -EAGAIN)
		task_free(t);
}

static void worker_set_slots(unsigned count)
{
	slots = count;
	rp_client_set_slots(consumer, slots);
}

static unsigned worker_task_count(void)
{
	unsigned count = 0;

	for (const struct task *t = tasks; t < tasks + TASKS_MAX; t++)
		count += t->id != 0;
	return count;
}

/* Starts a delivery, or returns the delivery if no slot is free. */
static void worker_receive(const struct rp_client_event *e)
{
	bool has_slot = !stopping && worker_task_count() < slots;

	if (has_slot || rp_client_return(consumer, e->id) == -EAGAIN)
		worker_start(e);
}

/* Ends a revoked task, unless its step still ignores the cancellation. */
static void worker_cancel(struct task *t)
{
	char path[LINE_BYTES];

	if (t->step && sscanf(t->step, "hang:%1000s", path) == 1 && access(path, F_OK))
		return;
	printf("cancelled %s\n", t->name);
	rp_client_release(consumer, t->id);
	task_free(t);
}

/* Runs steps until the task ends or has to wait. */
static void worker_advance(struct task *t)
{
	char code[64], text[LINE_BYTES];
	unsigned count, size, pause_ms;

	for (; t->step && strcmp(t->step, "echo"); t->step = strtok_r(NULL, " ", &t->later_steps)) {
		if (sscanf(t->step, "chunks:%u:%u:%u", &count, &size, &pause_ms) == 3) {
			for (; t->chunks_of_step < count; t->chunks_of_step++) {
				if (now_ms() < t->resume_ms || !worker_chunk(t, size))
					return;
				t->resume_ms = now_ms() + pause_ms;
			}
			t->chunks_of_step = 0;
		} else if (sscanf(t->step, "await:%1000s", text) == 1 ||
			   sscanf(t->step, "hang:%1000s", text) == 1) {
			if (access(text, F_OK))
				return;
		} else if (sscanf(t->step, "slots:%u", &count) == 1) {
			worker_set_slots(count);
		} else if (!strcmp(t->step, "about")) {
			printf("about %s %" PRIu64 " %" PRIu64 "\n", t->name, t->job_id,
				t->waited_us / 1000);
		} else if (!strcmp(t->step, "fault")) {
			rp_client_fault(consumer, t->id);
		} else if (sscanf(t->step, "reject:%1000s", text) == 1 &&
			   !strcmp(text, getenv("RP_NAME") ?: "")) {
			if (rp_client_reject(consumer, t->id, "not-here") != -EAGAIN)
				task_free(t);
			return;
		} else if (sscanf(t->step, "fail:%63[^:]:%1000s", code, text) == 2) {
			return worker_fail(t, code, text);
		} else if (sscanf(t->step, "raise:%1000s", text) == 1) {
			return worker_fail(t, "WORKER_ERROR", text);
		} else if (sscanf(t->step, "flaky:%u", &count) == 1 && t->attempt <= count) {
			return worker_fail(t, "WORKER_ERROR", "flaky");
		}
	}
	if (!t->ended)
		printf("end %s\n", t->name);
	t->ended = true;
	if ((t->is_job && t->step ? rp_client_respond(consumer, t->id, t->data, t->bytes, true)
				  : rp_client_ack(consumer, t->id)) != -EAGAIN)
		task_free(t);
}

static void on_signal(int number)
{
	if (number == SIGUSR1)
		slot_signals++;
	else
		stopping = number;
}

static int work(const char *queue, const char *slots_text, const char *capabilities)
{
	struct rp_client_subscription settings = {.capabilities = capabilities,
		.exact_slots = true,
		.not_ready = true,
		.name = getenv("RP_NAME")};
	struct rp_client_event e;
	bool stopped = false;
	int added_slots = 0;

	signal(SIGUSR1, on_signal);
	signal(SIGUSR2, on_signal);
	signal(SIGTERM, on_signal);
	consumer = rp_client_subscribe(client, queue, &settings);
	if (!consumer)
		err(1, "queue %s", queue);
	worker_set_slots((unsigned)atoi(slots_text));
	puts("ready");
	while (!stopped || worker_task_count() > 0 || rp_client_pending(client)) {
		for (int wait_ms = 10; rp_client_poll(client, &e, 1, wait_ms) == 1; wait_ms = 0) {
			struct task *t = e.type == RP_CLIENT_REVOKED ? task_find(e.id) : NULL;

			if (e.type == RP_CLIENT_MESSAGE) {
				worker_receive(&e);
			} else if (t) {
				t->revoked = true;
				worker_cancel(t);
			} else if (e.type == RP_CLIENT_DISCONNECTED) {
				for (t = tasks; t < tasks + TASKS_MAX; t++)
					t->revoked = t->id != 0;
			} else if (e.type == RP_CLIENT_ENDED) {
				printf("fatal %s\n", e.reason);
				return 1;
			}
		}
		if (stopping == SIGUSR2)
			break;
		if (stopping && !stopped)
			stopped = rp_client_stop(consumer) == 0;
		for (; added_slots < slot_signals; added_slots++)
			worker_set_slots(slots + 1);
		for (struct task *t = tasks; t < tasks + TASKS_MAX; t++) {
			if (t->revoked)
				worker_cancel(t);
			else if (t->id)
				worker_advance(t);
		}
	}
	return 0;
}

/* ---- The requester ---- */

static void requester_leave(struct task *t)
{
	if (rp_client_cancel(client, t->id))
		errx(1, "cannot cancel %s", t->name);
	t->left = true;
	printf("left %s\n", t->name);
}

static void requester_setting(
	struct task *t, struct rp_client_job *job, struct rp_client_header *headers, char *key)
{
	char *value = strchr(key, '='), *colon = strchr(key, ':');

	*value++ = '\0';
	job->wait |= !strcmp(key, "wait");
	job->fail_fast |= !strcmp(key, "fail_fast");
	if (!strcmp(key, "size")) {
		job->data_bytes = (size_t)atoi(value);
	} else if (!strcmp(key, "timeout")) {
		job->ttl_ms = (uint64_t)atoi(value);
	} else if (!strcmp(key, "priority")) {
		job->has_priority = true;
		job->priority = (uint8_t)atoi(value);
	} else if (!strcmp(key, "need")) {
		job->need = value;
	} else if (!strcmp(key, "leave")) {
		t->leave = (unsigned)atoi(value);
	} else if (!strcmp(key, "stall")) {
		t->stall = value;
	} else if (!strcmp(key, "header") && job->header_count < HEADERS_MAX) {
		headers[job->header_count++] = (struct rp_client_header){
			value, (size_t)(colon - value), colon + 1, strlen(colon + 1)};
	}
}

static int64_t requester_publish(const struct rp_client_job *job, const char *key)
{
	struct rp_client_queue *queue = rp_client_queue_open(client, job->queue);
	struct rp_client_message message = {
		key, strlen(key), job->data, job->data_bytes, job->headers, job->header_count};
	int64_t id = rp_client_publish_message(queue, &message);

	rp_client_queue_close(queue);
	return id;
}

/* Starts the operation of an input line. Returns false if the client has no space yet. */
static bool requester_start(const char *line)
{
	struct task *t = task_find(0);
	struct rp_client_header headers[HEADERS_MAX];
	struct rp_client_job job = {.ttl_ms = 30000, .headers = headers};
	char script[2 * LINE_BYTES], *rest, *word;

	snprintf(t->line, sizeof(t->line), "%s", line);
	const char *verb = strtok_r(t->line, " ", &rest);

	t->name = strtok_r(NULL, " ", &rest);
	if (!strcmp(verb, "cancel")) {
		for (struct task *other = tasks; other < tasks + TASKS_MAX; other++)
			if (other->id && !strcmp(other->name, t->name))
				requester_leave(other);
		return true;
	}
	t->joined = !strcmp(verb, "call");
	job.queue = strtok_r(NULL, " ", &rest);
	size_t script_bytes = (size_t)snprintf(
		script, sizeof(script), "%s %s\n", t->name, strstr(line, " -- ") + 4);

	job.data_bytes = script_bytes;
	while (strcmp(word = strtok_r(NULL, " ", &rest), "--"))
		requester_setting(t, &job, headers, word);
	job.data = t->data = malloc(job.data_bytes + 1);
	for (size_t i = 0; i < job.data_bytes; i++)
		t->data[i] = i < script_bytes ? script[i] : (char)(i % 251);

	int64_t id = strcmp(verb, "publish") ? rp_client_submit(client, &job)
					     : requester_publish(&job, t->name);

	if (id < 0 && id != -EAGAIN)
		printf("error %s %s %s\n", t->name,
			id == -EMSGSIZE ? "TOO_LARGE" : "INVALID_ARGUMENT", strerror((int)-id));
	if (id < 0)
		task_free(t);
	else
		t->id = (uint64_t)id;
	return id != -EAGAIN;
}

static void requester_chunk(struct task *t, const struct rp_client_event *e)
{
	if (t->joined) {
		t->bytes += e->value_bytes;
		t->crc = checksum(t->crc, e->value, e->value_bytes);
		return;
	}
	printf("chunk %s %zu %lu\n", t->name, e->value_bytes,
		checksum(0, e->value, e->value_bytes));
	if (++t->chunks == t->leave)
		requester_leave(t);
	while (t->stall && access(t->stall, F_OK))
		usleep(10000);
}

static void requester_end(struct task *t, const struct rp_client_event *e)
{
	if (!t->left && e->status != RP_CLIENT_OK) {
		const char *code = *e->code ? e->code : rp_client_status_name(e->status);

		printf("error %s %s %s\n", t->name,
			e->status == RP_CLIENT_NO_CONSUMER ? "NO_WORKER" : code, e->reason);
	} else if (!t->left) {
		if (e->value_bytes)
			requester_chunk(t, e);
		if (t->joined)
			printf("chunk %s %zu %lu\n", t->name, t->bytes, t->crc);
		printf("done %s\n", t->name);
	}
	task_free(t);
}

static int request(void)
{
	struct pollfd fds[] = {{STDIN_FILENO, POLLIN, 0}, {rp_client_fd(client), POLLIN, 0}};
	char line[LINE_BYTES] = "";
	struct rp_client_event e;

	/* A buffer would hide input from poll(). */
	setvbuf(stdin, NULL, _IONBF, 0);
	puts("ready");
	for (;;) {
		while (rp_client_poll(client, &e, 1, 0) == 1) {
			if (e.type == RP_CLIENT_JOB_OUTPUT && !task_find(e.id)->left)
				requester_chunk(task_find(e.id), &e);
			else if (e.type == RP_CLIENT_JOB_DONE)
				requester_end(task_find(e.id), &e);
			for (uint32_t i = 0; e.type == RP_CLIENT_CONFIRMED && i < e.count; i++)
				requester_end(task_find(e.id + i), &e);
		}
		if (*line && requester_start(line)) {
			*line = '\0';
			continue;
		}
		fds[0].fd = *line ? -1 : STDIN_FILENO;
		if (poll(fds, 2, -1) > 0 && fds[0].revents) {
			if (!fgets(line, sizeof(line), stdin))
				return 0;
			line[strcspn(line, "\n")] = '\0';
		}
	}
}

int main(int argc, char **argv)
{
	struct rp_client_options options = {
		.user = getenv("RP_USER"), .password = getenv("RP_PASSWORD"), .timeout_ms = 60000};
	char error[512];

	if (argc != 3 && argc != 6)
		errx(2, "usage: driver request SOCKET, or driver work SOCKET QUEUE SLOTS CAPABILITIES");
	setvbuf(stdout, NULL, _IOLBF, 0);
	options.path = argv[2];
	client = rp_client_connect(&options, error, sizeof(error));
	if (!client) {
		printf("fatal %s\n", error);
		return 1;
	}
	int status = argc == 6 ? work(argv[3], argv[4], argv[5]) : request();

	rp_client_close(client);
	return status;
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Runs the jobs of unpacker.h on a pool of threads, which starts with the first job. */

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include <base/loop/pool.h>
#include <base/util/alloc.h>
#include <base/util/turns.h>
#include <api/grpc/unpacker.h>
#include "server_priv.h"

/* Bounds the working memory of the jobs, which no account has. */
#define RUNNING_MAX 2

enum job_state { JOB_WAITING, JOB_RUNNING, JOB_FINISHED };

struct grpc_unpack_job {
	enum job_state state;
	struct rp_grpc_call *call; /* NULL if the call was freed while the job was running. */
	struct rp_turn turn;
	struct rp_pool_task task;
	struct rp_http_work completion;
	size_t charged_bytes;
	/* While the job is running, the fields below belong to the pool. */
	struct rp_grpc_unpack_request request;
	struct rp_grpc_unpacked result;
	uint8_t input[];
};

struct grpc_unpacker {
	struct rp_pool *pool;
	struct rp_loop_fd finished; /* The eventfd of the pool. */
	struct rp_turns waiting;
	uint32_t running_count;
};

static void job_run(struct rp_pool_task *task)
{
	struct grpc_unpack_job *job = RP_CONTAINER_OF(task, struct grpc_unpack_job, task);

	job->request.run(&job->request, &job->result);
}

static void job_free(struct grpc_unpack_job *job)
{
	rp_bytebuf_free(&job->result.bytes);
	free(job);
}

static void job_charge(struct grpc_unpack_job *job, size_t bytes)
{
	job->charged_bytes += bytes;
	grpc_call_charge(job->call, (ssize_t)bytes);
}

static void job_complete(void *ctx)
{
	struct grpc_unpack_job *job = ctx;

	job->call->unpack_job = NULL;
	grpc_call_charge(job->call, -(ssize_t)job->charged_bytes);
	job->request.done(job->request.ctx, &job->result);
	free(job);
}

static void start_jobs(struct grpc_unpacker *u)
{
	while (u->running_count < RUNNING_MAX && rp_pool_has_space(u->pool)) {
		struct rp_turn *turn = rp_turns_take(&u->waiting);
		struct grpc_unpack_job *job;

		if (!turn)
			return;
		rp_turns_remove(&u->waiting, turn);
		job = RP_CONTAINER_OF(turn, struct grpc_unpack_job, turn);
		job->state = JOB_RUNNING;
		u->running_count++;
		rp_pool_submit(u->pool, &job->task);
	}
}

static void collect_jobs(struct grpc_unpacker *u)
{
	for (struct rp_pool_task *t = rp_pool_take(u->pool); t; t = rp_pool_take(u->pool)) {
		struct grpc_unpack_job *job = RP_CONTAINER_OF(t, struct grpc_unpack_job, task);

		u->running_count--;
		job->state = JOB_FINISHED;
		if (!job->call) {
			job_free(job);
			continue;
		}
		job_charge(job, job->result.bytes.length);
		rp_http_work_run(&job->completion, grpc_call_conn(job->call), job_complete, job);
	}
}

static void on_jobs_finished(void *ctx, uint32_t events)
{
	struct grpc_unpacker *u = ctx;
	eventfd_t count;

	(void)eventfd_read(u->finished.fd, &count);
	collect_jobs(u);
	start_jobs(u);
}

/* Creates the unpacker of a server. Returns 0 or -errno. */
static int unpacker_open(struct rp_grpc_server *server)
{
	const struct rp_pool_config config = {.name = "rp-unpack",
		.run = job_run,
		.tasks_per_thread = RUNNING_MAX,
		.event_fd = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC)};
	struct grpc_unpacker *u;
	int error;

	if (config.event_fd < 0)
		return -errno;
	u = rp_zalloc(sizeof(*u));
	rp_loop_fd_setup(&u->finished, on_jobs_finished, u);
	error = rp_loop_fd_add(server->http->loop, &u->finished, config.event_fd, EPOLLIN);
	if (error < 0) {
		close(config.event_fd);
		free(u);
		return error;
	}
	u->pool = rp_pool_new(&config);
	rp_turns_init(&u->waiting);
	server->unpacker = u;
	return 0;
}

int rp_grpc_unpack(struct rp_grpc_call *call, const struct rp_grpc_unpack_request *request)
{
	const struct rp_http_conn *conn = grpc_call_conn(call);
	struct rp_grpc_server *server = call->server;
	int error = server->unpacker ? 0 : unpacker_open(server);
	struct grpc_unpack_job *job;

	if (error < 0)
		return error;
	job = malloc(sizeof(*job) + request->input.length);
	if (!job)
		return -ENOMEM;
	*job = (struct grpc_unpack_job){.call = call, .request = *request};
	job->request.input.data = memcpy(job->input, request->input.data, request->input.length);
	call->unpack_job = job;
	job_charge(job, sizeof(*job) + request->input.length);
	rp_turns_add(&server->unpacker->waiting, &job->turn, (uintptr_t)conn->turn.caller,
		(uintptr_t)conn);
	start_jobs(server->unpacker);
	return 0;
}

void grpc_unpack_cancel(struct rp_grpc_call *call)
{
	struct grpc_unpack_job *job = call->unpack_job;

	if (!job)
		return;
	call->unpack_job = NULL;
	job->call = NULL;
	switch (job->state) {
	case JOB_WAITING:
		rp_turns_remove(&call->server->unpacker->waiting, &job->turn);
		break;
	case JOB_RUNNING:
		return;
	case JOB_FINISHED:
		rp_http_work_cancel(&job->completion);
		break;
	}
	job_free(job);
}

void grpc_unpacker_destroy(struct grpc_unpacker *u)
{
	int event_fd;

	if (!u)
		return;
	event_fd = u->finished.fd;
	rp_pool_stop(u->pool);
	collect_jobs(u);
	rp_pool_destroy(u->pool);
	rp_turns_free(&u->waiting);
	rp_loop_fd_remove(&u->finished);
	close(event_fd);
	free(u);
}

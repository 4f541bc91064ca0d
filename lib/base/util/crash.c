/* SPDX-License-Identifier: Apache-2.0 */

/* Reports a fatal signal; see crash.h. The handlers use neither the heap nor stdio. */

#include <execinfo.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

#include <base/util/crash.h>
#include <base/util/journald.h>
#include <base/util/log_queue.h>

#define REPORT_TIMEOUT_S 3
#define FRAMES_MAX 64
#define HANDLER_STACK_BYTES (64u << 10)

static const char *const fatal_names[NSIG] = {
	[SIGABRT] = "SIGABRT",
	[SIGBUS] = "SIGBUS",
	[SIGFPE] = "SIGFPE",
	[SIGILL] = "SIGILL",
	[SIGSEGV] = "SIGSEGV",
	[SIGSYS] = "SIGSYS",
	[SIGTRAP] = "SIGTRAP",
};

static const char *journal_prefix;
/* The first fatal signal, or 0. */
static _Atomic int crash_signo;

static void write_report(void)
{
	char thread[16] = "", line[256], *end;
	void *frames[FRAMES_MAX];

	prctl(PR_GET_NAME, thread);
	end = stpcpy(line, journal_prefix);
	end = stpcpy(end, "[node] critical: Ringpost " RP_VERSION " has crashed with ");
	end = stpcpy(end, fatal_names[crash_signo]);
	end = stpcpy(end, " in thread ");
	end = stpcpy(end, thread);
	end = stpcpy(end, "; report this bug with the stack trace below\n");
	/* This line comes first, because a damaged stack can end the process in backtrace(). */
	if (write(STDERR_FILENO, line, (size_t)(end - line)) > 0)
		backtrace_symbols_fd(frames, backtrace(frames, FRAMES_MAX), STDERR_FILENO);
}

static void unblock(int signo)
{
	sigset_t set;

	sigemptyset(&set);
	sigaddset(&set, signo);
	pthread_sigmask(SIG_UNBLOCK, &set, NULL);
}

/* Ends the process as soon as the calling thread no longer blocks the fatal signal. */
static void raise_again(void)
{
	signal(crash_signo, SIG_DFL);
	raise(crash_signo);
}

static void on_report_timeout(int signo)
{
	raise_again();
	unblock(crash_signo);
}

static void on_fatal_signal(int signo)
{
	int none = 0;
	bool is_first = atomic_compare_exchange_strong(&crash_signo, &none, signo);

	/* A second thread that crashes must not cut the first one's report short. */
	while (!is_first)
		pause();
	signal(SIGPIPE, SIG_IGN);
	signal(SIGALRM, on_report_timeout);
	unblock(SIGALRM);
	alarm(REPORT_TIMEOUT_S);
	if (rp_log_flush_before_abort)
		rp_log_flush_before_abort();
	write_report();
	/* The signal arrives when this handler returns, so the core dump shows the fault itself. */
	raise_again();
}

void rp_crash_report_install(void)
{
	static char stack[HANDLER_STACK_BYTES];
	const struct sigaction action = {.sa_handler = on_fatal_signal, .sa_flags = SA_ONSTACK};
	stack_t present_stack;
	void *frame;

	/* The first call loads the unwinder, which a signal handler could not do safely. */
	backtrace(&frame, 1);
	journal_prefix = rp_journald_prefix(stderr, RP_LOG_CRIT);
	sigaltstack(NULL, &present_stack);
	if (present_stack.ss_flags & SS_DISABLE)
		sigaltstack(&(stack_t){.ss_sp = stack, .ss_size = sizeof(stack)}, NULL);
	for (int signo = 1; signo < NSIG; signo++) {
		struct sigaction present;

		if (!fatal_names[signo])
			continue;
		sigaction(signo, NULL, &present);
		if (present.sa_handler == SIG_DFL)
			sigaction(signo, &action, NULL);
	}
}

void rp_crash_helper_mask(sigset_t *blocked)
{
	sigfillset(blocked);
	sigdelset(blocked, SIGURG);
	for (int signo = 1; signo < NSIG; signo++)
		if (fatal_names[signo])
			sigdelset(blocked, signo);
}

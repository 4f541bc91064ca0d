/* SPDX-License-Identifier: Apache-2.0 */

/* The accounts by which message groups share the workers' time. See share.h. */

#include <base/util/assert.h>
#include <queue/order/run_time.h>
#include <queue/order/share.h>
#include <queue/state.h>

/* A smaller debt costs no turn, so that the jitter of short jobs does not disturb the order. */
#define TOLERATED_DEBT_NS ((int64_t)(50 * RP_NS_PER_MS))
/* A turn starts jobs for at most this many quanta, which bounds the wait of the other groups. */
#define TURN_QUANTA_MAX 2
/* The quantum stays for this many decisions, and for two more for each waiting list. */
#define PERIOD_DECISIONS_MIN 8u
#define QUANTUM_MIN_NS ((int64_t)RP_NS_PER_US)
/* These limits, of about 20 minutes and of decades, keep the sums from overflowing. */
#define RUN_MAX_NS (INT64_C(1) << 40)
#define DEBT_MAX_NS (INT64_C(1) << 60)
/* A new run time has the weight of one in this many. */
#define RUN_WINDOW 4
/*
 * A queue keeps the first number of idle accounts however full the node is, and at most the second.
 */
#define IDLE_ACCOUNTS_MIN 64u
#define IDLE_ACCOUNTS_MAX 4096u
#define IDLE_ACCOUNT_NS (600 * RP_NS_PER_S)

/* ---- The table ---- */

static struct shares *shares_new(struct state *s)
{
	struct shares *shares = memory_alloc(s->memory, sizeof(*shares));

	*shares = (struct shares){.quantum_ns = QUANTUM_MIN_NS};
	rp_list_init(&shares->busy);
	rp_list_init(&shares->idle);
	return shares;
}

static void shares_free(struct state *s)
{
	rp_hmap_free(&s->shares->by_list);
	memory_free(s->memory, s->shares, sizeof(*s->shares));
	s->shares = NULL;
}

static struct share_account *account_first(const struct rp_list *accounts)
{
	return rp_list_entry(accounts->next, struct share_account, link);
}

static bool account_is_idle(const struct share_account *account)
{
	return !account->is_waiting && account->running == 0;
}

static void account_free(struct state *s, struct share_account *account)
{
	struct shares *shares = s->shares;

	if (account_is_idle(account))
		shares->idle_count--;
	if (account->is_named)
		shares->named_count--;
	rp_hmap_delete(&shares->by_list, &account->by_list);
	rp_list_remove(&account->link);
	memory_free(s->memory, account, sizeof(*account));
	work_spend(s->qs, RP_COST_STEP);
}

/* Finds or creates the account of a list. A new account is idle. */
static struct share_account *account_open(struct state *s, const struct ready_list *list)
{
	struct shares *shares = s->shares;
	struct rp_hmap_node *n = rp_hmap_find(&shares->by_list, list->keyed.by_key.key);
	struct share_account *account;

	if (n)
		return RP_CONTAINER_OF(n, struct share_account, by_list);
	account = memory_alloc(s->memory, sizeof(*account));
	*account = (struct share_account){.updated_ns = s->qs->now_ns,
		.clock_ns = shares->clock_ns,
		.is_named = list->group != NULL};
	rp_hmap_add(&shares->by_list, &account->by_list, list->keyed.by_key.key);
	rp_list_push_back(&shares->idle, &account->link);
	shares->idle_count++;
	if (account->is_named)
		shares->named_count++;
	return account;
}

static bool has_too_many_idle_accounts(const struct state *s)
{
	uint32_t count = s->shares->idle_count;

	if (count <= IDLE_ACCOUNTS_MIN)
		return false;
	return count > IDLE_ACCOUNTS_MAX || !memory_fits(s->memory, 0, MEMORY_NEW_WORK);
}

/* Moves an account that has lost its list or a job to shares.idle, if the account is idle now. */
static void account_retire_if_idle(struct state *s, struct share_account *account)
{
	struct shares *shares = s->shares;

	if (!account_is_idle(account))
		return;
	rp_list_remove(&account->link);
	rp_list_push_back(&shares->idle, &account->link);
	shares->idle_count++;
	if (has_too_many_idle_accounts(s))
		account_free(s, account_first(&shares->idle));
}

bool shares_expire(struct state *s)
{
	struct shares *shares = s->shares;

	if (!shares)
		return true;
	while (shares->idle_count > 0) {
		struct share_account *oldest = account_first(&shares->idle);
		bool is_recent = s->qs->now_ns - oldest->updated_ns < IDLE_ACCOUNT_NS;

		/* Without a backlog, no debt is left to remember. */
		if (is_recent && s->ready.listed_count > 0)
			return true;
		if (!work_is_left(s->qs))
			return false;
		account_free(s, oldest);
	}
	if (shares->by_list.count == 0)
		shares_free(s);
	return true;
}

bool shares_fini(struct state *s)
{
	struct shares *shares = s->shares;

	if (!shares)
		return true;
	/* The runs of a state that ends are freed without share_end_job(). */
	while (shares->by_list.count > 0) {
		const struct rp_list *accounts =
			shares->idle_count > 0 ? &shares->idle : &shares->busy;

		if (!work_is_left(s->qs))
			return false;
		account_free(s, account_first(accounts));
	}
	shares_free(s);
	return true;
}

/* ---- Balances ---- */

static int64_t account_surplus_ns(const struct share_account *account)
{
	return account->balance_ns - account->deposits_ns;
}

/* Draws the time that an account's running jobs have used since `since_ns`. */
static void account_draw(const struct state *s, struct share_account *account, uint64_t since_ns)
{
	int64_t elapsed_ns = (int64_t)(s->qs->now_ns - since_ns);
	int64_t used_ns;
	bool overflows = __builtin_mul_overflow(elapsed_ns, (int64_t)account->running, &used_ns);

	if (overflows || used_ns > DEBT_MAX_NS)
		used_ns = DEBT_MAX_NS;
	account->balance_ns = RP_MAX(account->balance_ns - used_ns, -DEBT_MAX_NS);
}

/*
 * Moves the surplus of an account without a list towards zero, by what a waiting list has earned
 * meanwhile. The account thus pays off a debt, and saves nothing.
 */
static void account_fade(const struct shares *shares, struct share_account *account)
{
	uint64_t advance_ns = shares->clock_ns - account->clock_ns;
	int64_t earned_ns = (int64_t)RP_MIN(advance_ns, (uint64_t)DEBT_MAX_NS);
	int64_t surplus_ns = account_surplus_ns(account);

	if (surplus_ns < 0)
		account->balance_ns += RP_MIN(earned_ns, -surplus_ns);
	else
		account->balance_ns -= RP_MIN(earned_ns, surplus_ns);
}

/* Brings a balance up to date. This must precede each change of `running` or `is_waiting`. */
static void account_update(const struct state *s, struct share_account *account)
{
	const struct shares *shares = s->shares;

	/* Nobody has waited for the time that was used before the present backlog. */
	if (account->updated_ns < shares->backlog_since_ns)
		account->balance_ns = 0;
	account_draw(s, account, RP_MAX(account->updated_ns, shares->backlog_since_ns));
	if (!account->is_waiting)
		account_fade(shares, account);
	account->updated_ns = s->qs->now_ns;
	account->clock_ns = shares->clock_ns;
}

/* Returns the deposit for an account's next job. */
static int64_t account_deposit_ns(const struct shares *shares, const struct share_account *account)
{
	return account->run_ns ? account->run_ns : RP_MIN(shares->quantum_ns, RUN_MAX_NS);
}

/* Returns the updated account of a list that has a job, and attaches the account if necessary. */
static struct share_account *share_join(struct state *s, struct ready_list *list)
{
	struct share_account *account;

	if (!s->shares)
		s->shares = shares_new(s);
	account = list->account ? list->account : account_open(s, list);
	account_update(s, account);
	if (list->account)
		return account;
	if (account_is_idle(account)) {
		rp_list_remove(&account->link);
		rp_list_push_back(&s->shares->busy, &account->link);
		s->shares->idle_count--;
	}
	account->is_waiting = true;
	s->shares->waiting_count++;
	list->account = account;
	return account;
}

void share_leave(struct state *s, struct ready_list *list)
{
	struct share_account *account = list->account;

	account_update(s, account);
	account->is_waiting = false;
	account->has_turn = false;
	account->lined_up = 0;
	s->shares->waiting_count--;
	list->account = NULL;
	account_retire_if_idle(s, account);
}

/* ---- Turns ---- */

/* Returns the quantum for the period that follows the present one. */
static int64_t next_quantum_ns(const struct state *s)
{
	const struct shares *shares = s->shares;
	int64_t mean_ns = (int64_t)RP_MIN(run_time_mean_ns(s), (uint64_t)RUN_MAX_NS);
	int64_t doubled_ns = RP_MIN(2 * shares->quantum_ns, DEBT_MAX_NS / 2);
	int64_t halved_ns = RP_MAX(shares->quantum_ns / 2, QUANTUM_MIN_NS);
	int64_t quartered_ns = RP_MAX(shares->quantum_ns / 4, QUANTUM_MIN_NS);

	/* The first quantum, or one that has bought no job at all, may be far too small. */
	if (shares->quantum_ns == QUANTUM_MIN_NS || shares->passes == shares->decisions)
		return RP_MAX(mean_ns, doubled_ns);
	if (shares->passes > shares->decisions / 4 * 3)
		return doubled_ns;
	/* No list is in debt, so the quantum is too large to tell the lists apart. */
	if (shares->has_unspent && shares->passes == 0)
		return quartered_ns;
	/* While hardly a turn is passed on, a smaller quantum would not make the rounds shorter. */
	if (shares->has_unspent && shares->passes > shares->decisions / 8)
		return halved_ns;
	return RP_MAX(RP_MIN(mean_ns, doubled_ns), halved_ns);
}

/*
 * Counts a decision, and sets the quantum at the end of a period. A period spans several rounds of
 * turns, so that all lists get the same quanta.
 */
static void shares_count_decision(struct state *s, bool is_pass)
{
	struct shares *shares = s->shares;

	shares->decisions++;
	if (is_pass)
		shares->passes++;
	if (shares->decisions < PERIOD_DECISIONS_MIN + 2 * shares->waiting_count)
		return;
	shares->quantum_ns = next_quantum_ns(s);
	shares->has_debtors = shares->passes > 0;
	shares->decisions = 0;
	shares->passes = 0;
	shares->has_unspent = false;
}

static void account_end_turn(
	struct shares *shares, struct share_account *account, uint32_t waiting_jobs)
{
	account->has_turn = false;
	account->lined_up = waiting_jobs;
	if (account_surplus_ns(account) > TURN_QUANTA_MAX * shares->quantum_ns)
		shares->has_unspent = true;
}

static void account_begin_turn(struct shares *shares, struct share_account *account, int64_t pay_ns)
{
	account->balance_ns += pay_ns;
	account->has_turn = true;
	account->turn_deposits_ns = 0;
	shares->clock_ns += (uint64_t)pay_ns / shares->waiting_count;
}

/* Returns true if a named group has messages, or may come back with a debt. */
static bool has_named_groups(const struct state *s)
{
	return s->message_groups || s->shares->named_count > 0;
}

bool share_claim_turn(struct state *s, struct ready_list *list)
{
	struct share_account *account;
	struct shares *shares;
	bool is_in_debt;

	if (!has_named_groups(s)) {
		if (list->account)
			share_leave(s, list);
		return true;
	}
	account = share_join(s, list);
	shares = s->shares;
	/* An earlier attempt was interrupted, or the turn has time for a further job. */
	if (account->has_turn)
		return true;
	/* A list that waits alone takes nothing from the others, and would get the slot anyway. */
	if (list->count == s->ready.listed_count) {
		account_begin_turn(shares, account, account_deposit_ns(shares, account));
		account->balance_ns = RP_MAX(account->balance_ns, INT64_C(0));
		account->balance_ns = RP_MIN(account->balance_ns, account->deposits_ns);
		return true;
	}
	/* A surplus that all lists have says nothing, and would only put off their first debts. */
	if (!shares->has_debtors && shares->passes == 0) {
		int64_t kept_ns = TURN_QUANTA_MAX * shares->quantum_ns + account->run_ns;

		account->balance_ns = RP_MIN(account->balance_ns, account->deposits_ns + kept_ns);
	}
	account_begin_turn(shares, account, shares->quantum_ns);
	is_in_debt = -account_surplus_ns(account) > RP_MAX(TOLERATED_DEBT_NS, shares->quantum_ns);
	if (is_in_debt) {
		account_end_turn(shares, account, list->count);
		shares_count_decision(s, /* is_pass= */ true);
	}
	return !is_in_debt;
}

bool share_claim_advance(struct state *s, struct ready_list *list, uint64_t debt_max_ns)
{
	const struct share_account *account = share_join(s, list);

	return -account_surplus_ns(account) < (int64_t)debt_max_ns;
}

/* Returns true if the present turn of an account has the time for a further job. */
static bool turn_continues(const struct shares *shares, const struct share_account *account)
{
	int64_t spent_ns = account->turn_deposits_ns + account_deposit_ns(shares, account);

	if (account->lined_up == 0)
		return false;
	/* With this margin, groups with equal run times alternate. */
	if (account_surplus_ns(account) <= shares->quantum_ns)
		return false;
	return spent_ns <= TURN_QUANTA_MAX * shares->quantum_ns;
}

bool share_start_job(struct state *s, struct ready_list *list)
{
	struct share_account *account = list->account;
	int64_t deposit_ns = account_deposit_ns(s->shares, account);

	account_update(s, account);
	account->running++;
	account->deposits_ns += deposit_ns;
	if (account->lined_up > 0)
		account->lined_up--;
	shares_count_decision(s, /* is_pass= */ false);
	/* A job that starts outside its list's turn leaves the list its place in the line. */
	if (!account->has_turn)
		return false;
	account->turn_deposits_ns += deposit_ns;
	if (list->count > 1 && turn_continues(s->shares, account))
		return false;
	account_end_turn(s->shares, account, list->count - 1);
	return true;
}

void share_bind_run(struct share_account *account, struct run *run)
{
	run->account = account;
}

void share_end_job(struct state *s, struct run *run)
{
	struct share_account *account = run->account;
	/* A run time of 0 would stand for an unknown one. */
	int64_t run_ns = (int64_t)RP_MIN(s->qs->now_ns - run->since_ns + 1, (uint64_t)RUN_MAX_NS);

	RP_ASSERT(account->running > 0);
	account_update(s, account);
	/* The account does not know the deposit of each job, and releases an equal part. */
	account->deposits_ns -= account->deposits_ns / account->running;
	account->running--;
	if (account->run_ns == 0)
		account->run_ns = run_ns;
	else
		account->run_ns += (run_ns - account->run_ns) / RUN_WINDOW;
	run->account = NULL;
	account_retire_if_idle(s, account);
}

void share_charge(struct state *s, uint64_t key, uint64_t used_ns)
{
	struct rp_hmap_node *n = s->shares ? rp_hmap_find(&s->shares->by_list, key) : NULL;
	struct share_account *account;
	uint64_t backlog_ns;

	if (!n)
		return;
	account = RP_CONTAINER_OF(n, struct share_account, by_list);
	backlog_ns = s->qs->now_ns - s->shares->backlog_since_ns;
	account_update(s, account);
	account->balance_ns -= (int64_t)RP_MIN(used_ns, backlog_ns);
}

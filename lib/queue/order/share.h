/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Shares the workers' time between message groups, by deficit round robin.
 *
 * The groups take turns (rank.h), and each turn pays a *quantum* of time into the *account* of the
 * group's ready list. The list's jobs draw on the account for as long as they hold slots. A list in
 * debt passes its turn on, and a list with a surplus starts several jobs in one turn. A list gets
 * turns only where a pool can take its jobs, so each priority and each kind of worker is shared by
 * itself. A plain message has no run time, and simply uses up one turn.
 *
 * A job's run time is unknown at its start, so a running job also binds a *deposit* of the list's
 * usual run time. Without the deposit, a small surplus would buy every free slot for long jobs.
 *
 * An account outlives its list and its group. Without a waiting job, the account earns what the
 * other lists' turns earn, but only until its debt is paid. Time that nobody has waited for is
 * free, so all debts end when the queue has no ready message.
 *
 * The quantum tends to the queue's mean run time. It doubles while most turns are passed on, so a
 * delivery costs a few turns on average, however many groups are in debt. Otherwise it shrinks
 * while a list has too few waiting jobs to spend its turns, which then come more often.
 *
 * Invariants:
 * - An account has `is_waiting` exactly while ready_list.account points to the account. Such a list
 *   has a job.
 * - `running` is the number of runs that point to the account.
 * - An account with neither is on shares.idle, and every other account is on shares.busy.
 *
 * The accounts do not move with a transfer. Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>

struct ready_list;
struct run;
struct state;

struct share_account {
	struct rp_hmap_node by_list; /**< The key is the hash of the list's key. */
	struct rp_list link;	     /**< A place on shares.busy or shares.idle. */
	int64_t balance_ns;	     /**< The time earned minus the time used, at `updated_ns`. */
	int64_t deposits_ns;	     /**< The sum of the deposits of the running jobs. */
	uint64_t updated_ns;
	uint64_t clock_ns;	  /**< shares.clock_ns at `updated_ns`. */
	int64_t run_ns;		  /**< The usual run time of the list's jobs, or 0 while unknown. */
	int64_t turn_deposits_ns; /**< The deposits that were made in the present turn. */
	uint32_t running;
	/** The jobs that have waited since the list's last turn. A newer job needs a new turn. */
	uint32_t lined_up;
	bool is_waiting;
	bool has_turn; /**< The list has got the quantum of its present turn. */
	bool is_named; /**< The list belongs to a named group. */
};

/** queue/ready writes `backlog_since_ns`. */
struct shares {
	struct rp_hmap by_list;
	struct rp_list busy;
	/** The account that has been idle for the longest time comes first. */
	struct rp_list idle;
	uint32_t idle_count, waiting_count, named_count;
	/** The decisions since the quantum was last set, and the passed turns among them. */
	uint32_t decisions, passes;
	bool has_unspent; /**< One of those decisions has ended a turn with a large surplus. */
	bool has_debtors; /**< A turn was passed on before the quantum was last set. */
	int64_t quantum_ns;
	uint64_t clock_ns;	   /**< The time that a list would have earned by always waiting. */
	uint64_t backlog_since_ns; /**< The last time at which the queue had no ready message. */
};

/**
 * Begins or continues the turn of a list of jobs, for which a consumer has a free slot.
 *
 * @return False if the list is in debt. The caller must then end the list's turn.
 */
bool share_claim_turn(struct state *s, struct ready_list *list);

/**
 * Asks whether a list of jobs may start a job outside its turn, and gives the list an account.
 *
 * @param debt_max_ns The debt from which the answer is no.
 */
bool share_claim_advance(struct state *s, struct ready_list *list, uint64_t debt_max_ns);

/**
 * Charges a list that has an account for a job that is about to be delivered. share_bind_run() must
 * follow.
 *
 * @return True if the caller must end the list's turn.
 */
bool share_start_job(struct state *s, struct ready_list *list);

/** Lets the account that share_start_job() has charged pay for the job's run. */
void share_bind_run(struct share_account *account, struct run *run);

/** Stops charging for the job of a run that has an account. */
void share_end_job(struct state *s, struct run *run);

/** Draws the last `used_ns` of one slot from the account with a key, if that account exists. */
void share_charge(struct state *s, uint64_t key, uint64_t used_ns);

/** Takes the account from a list that has one, because the list has no job to start for now. */
void share_leave(struct state *s, struct ready_list *list);

/** Forgets the idle accounts that no longer matter. Returns false if the work budget runs out. */
bool shares_expire(struct state *s);

/** Frees all accounts of a state without lists. Returns false if the work budget runs out first. */
bool shares_fini(struct state *s);

/* SPDX-License-Identifier: Apache-2.0 */
/*
 * A model of queue transfer and split-brain merge, for the spin model checker.
 *
 * Three nodes share one queue. A node has up to three copies of the queue's state: the copy that it
 * serves, a retired copy that it is granting or merging, and an incoming copy that it is following.
 * A copy is a set of messages, and a lineage that stands for its message ids and event numbers.
 *
 * A fault is a lost frame, a crash, or a node that wrongly believes another node to be dead.
 * Ownership records spread between any two nodes at any time.
 *
 * The model checks four properties:
 *   no loss        A confirmed message is in some copy until it is acked, unless a node crashed.
 *   no duplicate   Without a fault, no message is acked twice.
 *   one server     Two nodes never serve one lineage, and a lineage never goes back in time.
 *   convergence    When nothing more can happen, one node at most has any state.
 *
 * BUG=0 is the design. Each other value removes one rule, and must fail:
 *   1  the source resumes when the grant times out
 *   2  the source frees its copy before the target confirms the grant
 *   3  the target installs a repeated grant again
 *   4  a restarted target accepts a grant that was meant for its earlier incarnation
 *   5  the loser of a split brain frees its messages before the winner confirms them
 *   6  the last changes are not sent with the grant
 */
#ifndef FAULTS
#define FAULTS 2
#endif
#ifndef PUTS
#define PUTS 2
#endif
#ifndef TRANSFERS
#define TRANSFERS 2
#endif
#define N 3

mtype = { IDLE, COPYING, GRANTING, MERGING };

typedef Node {
	byte incarnation;
	byte epoch, owner;		/* this node's view of the ownership record */
	byte serving, messages, lineage, version; /* serving is the epoch, or 0 */
	mtype transfer;
	byte id, target, target_incarnation, copied, grant_epoch;
	byte retired, retired_lineage, retired_version;
	bit grant_sent, granted_sent;
	byte following;			/* the id of the incoming transfer, or 0 */
	byte installed			/* the id of the last transfer that was installed */
};

Node n[N];
byte confirmed, acked, puts, faults, transfers, lineages, newest[8];
bool crashed;

#define A n[a]
#define B n[b]
#define NEWER(x, y) (x.epoch > y.epoch || (x.epoch == y.epoch && x.owner > y.owner))
#define HELD(i) (n[i].messages | n[i].retired)
#define BUSY(i) (n[i].serving != 0 || n[i].transfer != IDLE)
#define ALONE(i, j) (!n[i].serving || !n[j].serving || n[i].lineage != n[j].lineage)
#define AWAITS(i) (n[i].following != 0)

inline claim(x) {
	x.epoch++; x.owner = a; x.serving = x.epoch;
	lineages++; x.lineage = lineages; x.version = 0
}

inline retire(x, state) {
	x.transfer = state;
	x.retired = x.messages; x.retired_lineage = x.lineage; x.retired_version = x.version;
	x.serving = 0; x.messages = 0; x.lineage = 0; x.version = 0
}

inline forget(x) {
	x.transfer = IDLE; x.id = 0; x.target = 0; x.target_incarnation = 0; x.copied = 0;
	x.grant_epoch = 0; x.retired = 0; x.retired_lineage = 0; x.retired_version = 0;
	x.grant_sent = 0; x.granted_sent = 0
}

inline change(x) {
	assert(x.version == newest[x.lineage]);
	x.version++; newest[x.lineage] = x.version
}

/* Performs the steps that node a takes towards node b. */
proctype steps(byte a; byte b) {
end:	do
	:: atomic {
		if
		/* Clients. */
		:: A.serving && puts < PUTS ->
			A.messages = A.messages | 1 << puts; confirmed = confirmed | 1 << puts;
			puts++; change(A)
		:: A.serving && (A.messages & 1) ->
			assert(faults > 0 || !(acked & 1));
			A.messages = A.messages & ~1; acked = acked | 1; change(A)

		/* Ownership. */
		:: NEWER(B, A) -> A.epoch = B.epoch; A.owner = B.owner
		:: A.owner == a && !A.serving && !AWAITS(a) && lineages < 7 -> claim(A)
		:: A.owner == a && A.serving && A.serving < A.epoch -> A.serving = A.epoch
		:: A.owner == b && !A.serving && faults < FAULTS -> faults++; claim(A)

		/* Transfer. */
		:: A.serving && A.owner == a && A.transfer == IDLE && !B.serving && !AWAITS(b) &&
		   transfers < TRANSFERS ->
			transfers++; A.transfer = COPYING; A.id = transfers; A.target = b;
			A.target_incarnation = B.incarnation; A.copied = A.messages;
			B.following = A.id
		:: A.transfer == COPYING && A.owner == a ->
			A.epoch++; A.owner = A.target; A.grant_epoch = A.epoch;
			retire(A, GRANTING)
		:: A.transfer == GRANTING && !A.grant_sent && !A.granted_sent -> A.grant_sent = 1;
			if :: BUG == 2 -> A.retired = 0 :: else fi
		:: A.grant_sent && A.target == b -> A.grant_sent = 0;
			if
			:: B.installed == A.id && BUG != 3 -> A.granted_sent = 1
			:: else ->
				if
				:: !B.serving && (BUG == 3 || BUG == 4 || B.following == A.id) &&
				   (B.incarnation == A.target_incarnation || BUG == 4) &&
				   (B.epoch <= A.grant_epoch || BUG == 3) ->
					B.messages = (BUG == 6 -> A.copied : A.retired);
					B.lineage = A.retired_lineage; B.version = A.retired_version;
					B.epoch = A.grant_epoch; B.owner = b; B.serving = B.epoch;
					B.installed = A.id; B.following = 0; A.granted_sent = 1
				:: else -> A.transfer = MERGING
				fi
			fi
		:: A.granted_sent -> forget(A)
		:: AWAITS(a) && A.following != n[0].id && A.following != n[1].id &&
		   A.following != n[2].id -> A.following = 0
		:: A.transfer == MERGING && B.following == A.id && A.id -> B.following = 0

		/* Merge. */
		:: A.serving && A.owner == b && (A.transfer == IDLE || A.transfer == COPYING) ->
			forget(A); retire(A, MERGING);
			if :: BUG == 5 -> A.retired = 0 :: else fi
		:: A.serving && A.transfer == MERGING -> A.messages = A.messages | A.retired; forget(A)
		:: !A.serving && A.transfer == MERGING && A.owner == b && B.serving ->
			B.messages = B.messages | A.retired; forget(A)

		/* Faults. */
		:: A.granted_sent && faults < FAULTS -> faults++; A.granted_sent = 0
		:: A.transfer == GRANTING && faults < FAULTS ->
			faults++; A.grant_sent = 0; A.granted_sent = 0;
			if
			:: BUG == 1 && !A.serving ->
				A.messages = A.retired; A.lineage = A.retired_lineage;
				A.version = A.retired_version; A.epoch++; A.owner = a;
				A.serving = A.epoch; forget(A)
			:: else -> A.transfer = MERGING
			fi
		:: BUSY(a) && faults < FAULTS ->
			faults++; crashed = true; forget(A); A.incarnation++;
			A.serving = 0; A.messages = 0; A.lineage = 0; A.version = 0;
			A.following = 0; A.installed = 0
		fi;
		assert(crashed || (confirmed & ~acked & ~(HELD(0) | HELD(1) | HELD(2))) == 0);
		assert(ALONE(0, 1) && ALONE(0, 2) && ALONE(1, 2))
	}
	od
}

init {
	byte a;

	atomic {
		for (a : 0 .. N - 1) { forget(A); A.epoch = 1; A.owner = 0 };
		lineages = 1; n[0].serving = 1; n[0].lineage = 1;
		run steps(0, 1); run steps(0, 2); run steps(1, 0);
		run steps(1, 2); run steps(2, 0); run steps(2, 1)
	};
	timeout;
	assert(BUSY(0) + BUSY(1) + BUSY(2) <= 1);
	assert(n[0].transfer == IDLE && n[1].transfer == IDLE && n[2].transfer == IDLE)
}

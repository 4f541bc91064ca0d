/* SPDX-License-Identifier: Apache-2.0 */

/* The decision of a new node, and the messages that lead to the decision; see join.h. */

#include <stdarg.h>
#include <stdio.h>

#include <base/util/node_name.h>
#include <base/util/units.h>
#include <cluster/raft/codec.h>
#include <cluster/raft/join.h>

/* An answer outlasts the moment in which a founder starts its member and answers nobody. */
#define ANSWER_NS (3 * RP_NS_PER_S)
/* The list of peers ends at this length, so that the remedy always fits. */
#define PEER_LIST_BYTES (RP_JOIN_TEXT_BYTES - 512)

/* ---- the answers ---- */

static enum rp_join_kind kind_of(const struct rp_join_peer *p, uint64_t now_ns)
{
	return now_ns - p->heard_ns < ANSWER_NS ? p->answer.kind : RP_JOIN_SILENT;
}

static bool is_own_cluster(const struct rp_join *j, const struct rp_join_peer *p)
{
	return memcmp(p->answer.cluster, j->self.cluster, RP_UUID_BYTES) == 0;
}

/* Returns a peer with this kind of answer, or NULL. A peer that has a leader is preferred. */
static const struct rp_join_peer *peer_with(
	const struct rp_join *j, enum rp_join_kind kind, uint64_t now_ns)
{
	const struct rp_join_peer *found = NULL;

	for (const struct rp_join_peer *p = j->peers; p < j->peers + j->peer_count; p++)
		if (kind_of(p, now_ns) == kind && (!found || p->answer.is_current))
			found = p;
	return found;
}

bool rp_join_sees_leader(const struct rp_join *j, uint64_t now_ns)
{
	for (const struct rp_join_peer *p = j->peers; p < j->peers + j->peer_count; p++)
		if (kind_of(p, now_ns) != RP_JOIN_SILENT && p->answer.is_current)
			return true;
	return false;
}

bool rp_join_has_peer_accepted_omission(const struct rp_join *j)
{
	for (const struct rp_join_peer *p = j->peers; p < j->peers + j->peer_count; p++) {
		bool is_member =
			p->answer.kind != RP_JOIN_SILENT && p->answer.kind != RP_JOIN_EMPTY;

		if (is_member || p->answer.accepts_omission)
			return true;
	}
	return false;
}

/* Returns a peer that is a member of a cluster other than `cluster`, or NULL. */
static const struct rp_join_peer *member_outside(
	const struct rp_join *j, const uint8_t *cluster, uint64_t now_ns)
{
	for (const struct rp_join_peer *p = j->peers; p < j->peers + j->peer_count; p++) {
		enum rp_join_kind kind = kind_of(p, now_ns);

		if (kind == RP_JOIN_SILENT || kind == RP_JOIN_EMPTY)
			continue;
		if (memcmp(p->answer.cluster, cluster, RP_UUID_BYTES) != 0)
			return p;
	}
	return NULL;
}

/* Returns a peer whose cluster lacks the node's restored snapshot, or NULL. */
static const struct rp_join_peer *member_without_snapshot(const struct rp_join *j, uint64_t now_ns)
{
	return j->has_snapshot ? member_outside(j, j->self.cluster, now_ns) : NULL;
}

static bool agrees_to_found(const struct rp_join *j, const struct rp_join_peer *p, uint64_t now_ns)
{
	enum rp_join_kind kind = kind_of(p, now_ns);

	if (j->self.is_edge || p->answer.is_edge)
		return false;
	return (kind == RP_JOIN_EMPTY || kind == RP_JOIN_FOUNDING) && is_own_cluster(j, p);
}

/*
 * Returns true if all peers have agreed to found at the same moment. A peer that was empty a second
 * ago may have its volume again, so every peer must answer once more after the last has agreed.
 */
static bool all_agree_to_found(const struct rp_join *j, uint64_t now_ns)
{
	uint64_t last_agreed_ns = 0, first_heard_ns = now_ns;

	for (const struct rp_join_peer *p = j->peers; p < j->peers + j->peer_count; p++) {
		if (!agrees_to_found(j, p, now_ns))
			return false;
		last_agreed_ns = RP_MAX(last_agreed_ns, p->agreed_ns);
		first_heard_ns = RP_MIN(first_heard_ns, p->heard_ns);
	}
	return last_agreed_ns <= first_heard_ns;
}

/* Copies a text from another host, which the node will log. */
static void copy_printable(char *to, size_t size, const char *from)
{
	snprintf(to, size, "%s", from);
	for (; *to; to++)
		if (*to < ' ' || *to > '~')
			*to = '?';
}

void rp_join_hear(
	struct rp_join *j, uint32_t peer, const struct rp_join_answer *answer, uint64_t now_ns)
{
	struct rp_join_peer *p = &j->peers[peer];

	if (!agrees_to_found(j, p, now_ns))
		p->agreed_ns = now_ns;
	p->answer = *answer;
	copy_printable(p->answer.reason, sizeof(p->answer.reason), answer->reason);
	p->heard_ns = now_ns;
	p->failure[0] = '\0';
	if (answer->kind == RP_JOIN_TAKEN && answer->is_current)
		j->replaces_learner = answer->is_learner;
}

void rp_join_miss(struct rp_join *j, uint32_t peer, const char *failure)
{
	copy_printable(j->peers[peer].failure, sizeof(j->peers[peer].failure), failure);
}

/* ---- the decision ---- */

struct rp_join_request rp_join_ask(const struct rp_join *j, uint64_t random, uint64_t now_ns)
{
	const struct rp_join_peer *host = peer_with(j, RP_JOIN_VACANT, now_ns);
	struct rp_join_request request = {.self = j->self,
		.member = random,
		.stays_learner = j->replaces_learner,
		.oldest_version = RP_CLUSTER_VERSION_MIN,
		.newest_version = RP_CLUSTER_VERSION_MAX};

	if (j->self.is_edge)
		request.member = j->self.founder;
	if (!host || j->has_old_data || member_without_snapshot(j, now_ns))
		return request;
	/* The node does not choose between two clusters. */
	if (!member_outside(j, host->answer.cluster, now_ns))
		memcpy(request.target, host->answer.cluster, RP_UUID_BYTES);
	return request;
}

/*
 * A running member refuses a node that is too new for its version. Silence proves nothing, because
 * the silent peers may be a majority that goes on at the old version.
 */
static struct rp_join_decision decide_with_old_data(const struct rp_join *j, uint64_t now_ns)
{
	const struct rp_join_peer *refuser = peer_with(j, RP_JOIN_REFUSED, now_ns);
	uint32_t upgraded = 1;

	if (refuser)
		return (struct rp_join_decision){RP_JOIN_GIVE_UP, .refuser = refuser->name};
	for (const struct rp_join_peer *p = j->peers; p < j->peers + j->peer_count; p++)
		upgraded += kind_of(p, now_ns) != RP_JOIN_SILENT;
	if (upgraded > (j->peer_count + 1) / 2)
		return (struct rp_join_decision){RP_JOIN_RESUME};
	return (struct rp_join_decision){RP_JOIN_WAIT};
}

struct rp_join_decision rp_join_decide(const struct rp_join *j, uint64_t now_ns)
{
	const struct rp_join_peer *host = peer_with(j, RP_JOIN_RESERVED, now_ns);
	struct rp_join_decision d = {RP_JOIN_FOUND, j->self.founder};

	if (j->has_old_data)
		return decide_with_old_data(j, now_ns);
	if (member_without_snapshot(j, now_ns))
		return (struct rp_join_decision){RP_JOIN_WAIT};
	memcpy(d.cluster, j->self.cluster, RP_UUID_BYTES);
	/* A late founder starts as the other founders did, and can therefore vote at once. */
	if (host && !j->self.is_edge && is_own_cluster(j, host) &&
		host->answer.member == j->self.founder)
		return d;
	if (host) {
		d = (struct rp_join_decision){RP_JOIN_ENTER, host->answer.member};
		memcpy(d.cluster, host->answer.cluster, RP_UUID_BYTES);
		return d;
	}
	/* A silent peer may have the data of a cluster, so a majority of answers is not enough. */
	if (!all_agree_to_found(j, now_ns))
		return (struct rp_join_decision){RP_JOIN_WAIT};
	return j->may_found ? d : (struct rp_join_decision){RP_JOIN_WAIT};
}

struct rp_join_answer rp_join_answer_empty(const struct rp_join *j)
{
	struct rp_join_answer answer = {
		RP_JOIN_EMPTY, .is_edge = j->self.is_edge, .accepts_omission = j->accepts_omission};

	/* A new node would take the answer "empty" for an agreement to found the cluster again. */
	if (j->has_old_data)
		answer.kind = RP_JOIN_NO_LEADER;
	memcpy(answer.cluster, j->self.cluster, RP_UUID_BYTES);
	return answer;
}

void rp_join_check_version(const struct rp_join_request *request, uint8_t oldest, uint8_t newest,
	struct rp_join_answer *answer)
{
	if (request->newest_version < oldest) {
		answer->kind = RP_JOIN_REFUSED;
		snprintf(answer->reason, sizeof(answer->reason),
			"the new node is too old for the cluster version " RP_CLUSTER_VERSION_FORMAT
			"; install release " RP_CLUSTER_VERSION_FORMAT " on the new node",
			oldest, oldest);
	} else if (request->oldest_version > newest) {
		answer->kind = RP_JOIN_REFUSED;
		snprintf(answer->reason, sizeof(answer->reason),
			"the new node is too new for the cluster version " RP_CLUSTER_VERSION_FORMAT
			"; install release " RP_CLUSTER_VERSION_FORMAT
			" on the new node, or upgrade the cluster one release at a time, each with `ringpostctl upgrade finish`",
			newest, newest);
	}
}

/* ---- the explanation ---- */

__attribute__((format(printf, 2, 3))) static void text_add(char *text, const char *format, ...)
{
	size_t used = strlen(text);
	va_list args;

	va_start(args, format);
	vsnprintf(text + used, RP_JOIN_TEXT_BYTES - used, format, args);
	va_end(args);
}

static void explain_taken(const struct rp_join *j, const struct rp_join_answer *a, char *text)
{
	char member[RP_RAFT_NAME_BYTES];

	if (a->has_name)
		snprintf(member, sizeof(member), "%s", j->self.name);
	else
		snprintf(member, sizeof(member), "%" RP_PRI_NODE, a->member);
	if (a->is_edge || j->self.is_edge) {
		text_add(text, "the %s %s has the %s of this node; give each node its own%s",
			a->is_edge ? "edge node" : "permanent member", member,
			a->has_name ? "name" : "peer URL",
			a->is_edge ? ", or wait a few seconds if that node has stopped" : "");
		return;
	}
	text_add(text,
		"the cluster knows the member %s, which has the %s of this node, with another data_dir; "
		"restart the node with that member's volume, or if the data is lost, run `ringpostctl member replace %s` at a running member",
		member, a->has_name ? "name" : "peer URL", member);
	if (!a->is_current)
		text_add(text,
			" once the cluster has a leader (if a majority is lost, see \"Recover from a failure\" in the Raft guide)");
}

/* Names the peers that keep the node from founding a cluster. Returns false if there are none. */
static bool explain_peers(const struct rp_join *j, uint64_t now_ns, char *text)
{
	bool has_silent = false, has_different = false, has_edge = false;

	for (const struct rp_join_peer *p = j->peers; p < j->peers + j->peer_count; p++) {
		const char *separator = has_silent || has_different ? ", " : "";

		if (agrees_to_found(j, p, now_ns) || strlen(text) > PEER_LIST_BYTES)
			continue;
		if (kind_of(p, now_ns) == RP_JOIN_SILENT) {
			text_add(text, "%speer %.128s is silent (%s)", separator, p->name,
				p->failure[0] ? p->failure : "no response");
			has_silent = true;
		} else if (j->self.is_edge || p->answer.is_edge) {
			text_add(text, "%speer %.128s is %s", separator, p->name,
				p->answer.is_edge ? "an edge node" : "new too");
			has_different = has_edge = true;
		} else {
			text_add(text, "%speer %.128s would found a different cluster", separator,
				p->name);
			has_different = true;
		}
	}
	if (has_edge)
		text_add(text,
			"; an edge node cannot found a cluster, so start the founders without edge nodes in initial_cluster");
	else if (has_different)
		text_add(text,
			"; give all founders the same initial_cluster, initial_cluster_token and restored snapshot");
	else if (has_silent && j->own_fault[0] != '\0')
		text_add(text, "; %s", j->own_fault);
	else if (has_silent)
		text_add(text, "; start every node of initial_cluster, or correct that option");
	return has_silent || has_different;
}

void rp_join_explain(const struct rp_join *j, uint64_t now_ns, char text[RP_JOIN_TEXT_BYTES])
{
	const struct rp_join_peer *foreign = member_without_snapshot(j, now_ns);
	const struct rp_join_peer *host = peer_with(j, RP_JOIN_VACANT, now_ns);
	const struct rp_join_peer *rival =
		host ? member_outside(j, host->answer.cluster, now_ns) : NULL;
	const struct rp_join_peer *taken = peer_with(j, RP_JOIN_TAKEN, now_ns);
	const struct rp_join_peer *refuser = peer_with(j, RP_JOIN_REFUSED, now_ns);
	const struct rp_join_peer *leaderless = peer_with(j, RP_JOIN_NO_LEADER, now_ns);

	if (j->has_old_data) {
		snprintf(text, RP_JOIN_TEXT_BYTES,
			"this node has the data of a cluster version before " RP_CLUSTER_VERSION_FORMAT
			", and waits for a majority of the members; start the other members with this release",
			RP_CLUSTER_VERSION_MIN);
		return;
	}
	snprintf(text, RP_JOIN_TEXT_BYTES, "this node is new and waits, because ");
	if (foreign)
		text_add(text,
			"peer %.128s belongs to a cluster that was not restored from the snapshot in data_dir; restore the same snapshot on all nodes, or move data_dir away to join that cluster",
			foreign->name);
	else if (rival)
		text_add(text,
			"the peers %.128s and %.128s belong to different clusters; stop the nodes of the wrong cluster, or correct initial_cluster",
			host->name, rival->name);
	else if (host)
		text_add(text, "peer %.128s is adding this node to its cluster; wait a moment",
			host->name);
	else if (taken && (taken->answer.is_current || !refuser))
		explain_taken(j, &taken->answer, text);
	else if (refuser)
		text_add(text, "peer %.128s belongs to a cluster that does not add this node: %s",
			refuser->name, refuser->answer.reason);
	else if (leaderless)
		text_add(text,
			"peer %.128s belongs to a cluster that has no leader; start a majority of that cluster's members, or if they are lost for good, see `ringpostctl force-new-cluster --help`",
			leaderless->name);
	else if (explain_peers(j, now_ns, text))
		return;
	else if (j->may_found)
		text_add(text, "the cluster is being founded; wait a moment");
	else
		text_add(text,
			"initial_cluster_state is existing, but no peer belongs to a working cluster; remove that option to found a cluster");
}

/* ---- the wire format ---- */

static void uuid_read(struct rp_reader *r, uint8_t uuid[RP_UUID_BYTES])
{
	struct rp_span bytes = rp_raft_read_span(r);

	r->bad |= bytes.length != RP_UUID_BYTES;
	if (!r->bad)
		memcpy(uuid, bytes.data, RP_UUID_BYTES);
}

void rp_join_request_encode(const struct rp_join_request *request, struct rp_bytebuf *b)
{
	rp_raft_put_span(b, (struct rp_span){request->self.cluster, RP_UUID_BYTES});
	rp_raft_put64(b, request->self.founder);
	rp_raft_put64(b, request->self.token);
	rp_raft_put_text(b, request->self.name);
	rp_raft_put_text(b, request->self.urls);
	rp_raft_put_span(b, (struct rp_span){request->target, RP_UUID_BYTES});
	rp_raft_put64(b, request->member);
	rp_raft_put8(b, request->stays_learner);
	rp_raft_put8(b, request->self.is_edge);
	rp_raft_put8(b, request->oldest_version);
	rp_raft_put8(b, request->newest_version);
}

bool rp_join_request_decode(struct rp_span bytes, struct rp_join_request *out)
{
	struct rp_reader r = rp_reader_of(bytes.data, bytes.length);

	uuid_read(&r, out->self.cluster);
	out->self.founder = rp_read_le64(&r);
	out->self.token = rp_read_le64(&r);
	strcpy(out->self.name, rp_raft_read_text(&r, RP_RAFT_NAME_BYTES));
	strcpy(out->self.urls, rp_raft_read_text(&r, RP_RAFT_URLS_BYTES));
	uuid_read(&r, out->target);
	out->member = rp_read_le64(&r);
	out->stays_learner = rp_read_u8(&r);
	out->self.is_edge = rp_read_u8(&r);
	out->oldest_version = rp_read_u8(&r);
	out->newest_version = rp_read_u8(&r);
	return !r.bad && out->self.urls[0] != '\0';
}

void rp_join_answer_encode(const struct rp_join_answer *answer, struct rp_bytebuf *b)
{
	rp_raft_put8(b, answer->kind);
	rp_raft_put_span(b, (struct rp_span){answer->cluster, RP_UUID_BYTES});
	rp_raft_put64(b, answer->member);
	rp_raft_put8(b, answer->is_current);
	rp_raft_put8(b, answer->has_name);
	rp_raft_put8(b, answer->is_learner);
	rp_raft_put_text(b, answer->reason);
	rp_raft_put8(b, answer->is_edge);
	/* Releases up to 0.10 end here, which means false. */
	if (answer->accepts_omission)
		rp_raft_put8(b, true);
}

bool rp_join_answer_decode(struct rp_span bytes, struct rp_join_answer *out)
{
	struct rp_reader r = rp_reader_of(bytes.data, bytes.length);

	out->kind = rp_read_u8(&r);
	uuid_read(&r, out->cluster);
	out->member = rp_read_le64(&r);
	out->is_current = rp_read_u8(&r);
	out->has_name = rp_read_u8(&r);
	out->is_learner = rp_read_u8(&r);
	strcpy(out->reason, rp_raft_read_text(&r, RP_JOIN_REASON_BYTES));
	out->is_edge = rp_read_u8(&r);
	out->accepts_omission = rp_reader_left(&r) > 0 && rp_read_u8(&r);
	r.bad |= out->kind == RP_JOIN_RESERVED && out->member == 0;
	return !r.bad && out->kind <= RP_JOIN_REFUSED;
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The command `doctor`. Each node checks itself and its queues (Admin.Diagnose). This file collects
 * those findings, and adds the checks that compare nodes: versions, clocks, options and votes.
 */

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include <base/util/assert.h>
#include <base/util/units.h>

#include "cluster.h"
#include "commands.h"
#include "json.h"
#include "table.h"

/** A clock that differs by more than this from the first node's clock is a finding. */
#define CLOCK_OFFSET_MAX_US 1000000
/** The most differing options to report for one node. */
#define DIFFERENCES_MAX 10

/** The most queues that a finding names. */
#define NAMES_MAX 20

/* The options that should be equal on all nodes. A trailing dot selects a whole section. */
static const char *const shared_options[] = {"auth.required", "auth.token", "deliver.",
	"limits.message_bytes", "limits.queue_bytes", "limits.queue_depth", "links.dead_after_ms",
	"links.heartbeat_ms", "links.tls", "local_only_prefix", "local_only_prefix_except",
	"local_prefix", "local_prefix_except", "max_request_bytes", "max_txn_ops", "queues.",
	"readonly_prefix", "repl.", "zone_prefix"};

/** What the comparisons need to know about a node. */
struct facts {
	/**
	 * The node's wall clock minus this program's monotonic clock, and the error of that figure.
	 */
	int64_t clock_us, clock_error_us;
	json_t *options; /**< The shared options, by path. */
};

/** The Raft votes of the nodes that have answered. */
struct votes {
	uint32_t voters; /**< All voters, including failed voters. 0 in broadcast mode. */
	uint32_t working;
	/** The racks with a working voter. A voter without a rack counts as a rack. */
	uint32_t rack_count;
	json_t *racks; /**< The number of working voters, by the name of the rack. */
};

static const char *text_of(const json_t *finding, const char *name)
{
	return json_string_value(json_object_get(finding, name));
}

static void finding_add(json_t *findings, const struct member *m, const Ringpost__V1__Finding *f)
{
	json_t *o = json_message(&f->base);

	json_object_set_new(o, "node", json_node_id(m->view->node));
	json_object_set_new(o, "name", json_text(MEMBER_NAME(m)));
	json_array_append_new(findings, o);
}

__attribute__((format(printf, 6, 7))) static void report(json_t *findings, const struct member *m,
	const char *severity, const char *check, const char *remedy, const char *format, ...)
{
	Ringpost__V1__Finding f = RINGPOST__V1__FINDING__INIT;
	char message[1024];
	va_list args;

	va_start(args, format);
	vsnprintf(message, sizeof(message), format, args);
	va_end(args);
	f.check = (char *)check;
	f.severity = (char *)severity;
	f.message = message;
	f.remedy = (char *)remedy;
	finding_add(findings, m, &f);
}

/* ---- configuration ---- */

static bool is_shared(const char *path)
{
	for (size_t i = 0; i < RP_ARRAY_SIZE(shared_options); i++) {
		size_t length = strlen(shared_options[i]);

		if (strncmp(path, shared_options[i], length) == 0 &&
			(path[length] == '\0' || path[length - 1] == '.'))
			return true;
	}
	return false;
}

/*
 * Extracts the shared options from the output of Admin.Config, which the function modifies. Each
 * line has the form "NAME: VALUE # ORIGIN". A section's options are indented by two spaces, and the
 * items of a section's list by four.
 */
static json_t *options_extract(char *yaml)
{
	const char *section = "", *list = "";
	json_t *options = json_object();
	char *line, path[256];
	int item = -1;

	while ((line = strsep(&yaml, "\n"))) {
		size_t indent = strspn(line, " ");
		char *name = line + indent, *value, *origin = NULL;

		if (strncmp(name, "- ", 2) == 0) {
			name += 2;
			item++;
		}
		value = strchr(name, ':');
		if (!value)
			continue;
		*value++ = '\0';
		for (char *mark = value; (mark = strstr(mark, " # ")); mark++)
			origin = mark;
		if (origin)
			*origin = '\0';
		if (indent == 0) {
			section = name;
			snprintf(path, sizeof(path), "%s", name);
		} else if (indent == 2) {
			list = name;
			item = -1;
			snprintf(path, sizeof(path), "%s.%s", section, name);
		} else {
			snprintf(path, sizeof(path), "%s.%s[%d].%s", section, list, item, name);
		}
		if (value[0] == ' ' && is_shared(path))
			json_object_set_new(options, path, json_text(value + 1));
	}
	return options;
}

/*
 * Returns true if a comparison of `a` with `b` reports the option. A missing list item counts once.
 */
static bool differs(json_t *a, json_t *b, const char *path)
{
	if (json_object_get(b, path))
		return !json_equal(json_object_get(a, path), json_object_get(b, path));
	return strstr(path, "].match") != NULL;
}

static const char *option_text(json_t *options, const char *path)
{
	const char *text = json_string_value(json_object_get(options, path));

	return text ? text : "absent";
}

static void options_compare(json_t *findings, const struct member *m, json_t *own,
	const struct member *first, json_t *expected)
{
	json_t *all = json_copy(expected), *value;
	unsigned count = 0;
	const char *path;

	json_object_update_missing(all, own);
	json_object_foreach(all, path, value)
	{
		bool own_has = json_object_get(own, path);

		if (own_has ? !differs(own, expected, path) : !differs(expected, own, path))
			continue;
		report(findings, m, "warning", "config_differs",
			"give the option the same value on every node, and run `ringpostctl --node NODE reload`, which says whether the change needs a restart",
			"%s is %s on this node, but %s on node %s", path, option_text(own, path),
			option_text(expected, path), MEMBER_NAME(first));
		if (++count == DIFFERENCES_MAX)
			break;
	}
	json_decref(all);
}

/* ---- votes ---- */

static void votes_add(struct votes *votes, const Ringpost__V1__DiagnoseReply *r)
{
	json_int_t in_rack = json_integer_value(json_object_get(votes->racks, r->rack));

	votes->voters = RP_MAX(votes->voters, r->voters);
	if (r->is_working_voter) {
		votes->working++;
		votes->rack_count += in_rack == 0;
		in_rack++;
	}
	if (r->rack[0])
		json_object_set_new(votes->racks, r->rack, json_integer(in_rack));
}

/* Returns the number of working voters beyond a majority, which is negative without a majority. */
static int votes_spare(const struct votes *votes)
{
	return (int)votes->working - (int)(votes->voters / 2 + 1);
}

static void votes_check(json_t *findings, const struct member *first, const struct votes *votes)
{
	const char *rack;
	json_t *count;

	/* A missing voter is reported elsewhere. Two racks are too few for a safe spread. */
	if (votes->working != votes->voters || votes->rack_count < 3)
		return;
	json_object_foreach(votes->racks, rack, count)
	{
		if (json_integer_value(count) > votes_spare(votes))
			report(findings, first, "warning", "rack_majority",
				"add members until three run outside that rack; the leader then moves the votes within seconds",
				"rack \"%s\" has %d of the %u Raft voters, so the cluster stops if that rack fails",
				rack, (int)json_integer_value(count), votes->voters);
	}
}

/* Returns the names of the racks that the cluster can lose if `can_lose`, or else the rest. */
static json_t *racks_select(const struct votes *votes, bool can_lose)
{
	json_t *names = json_array(), *count;
	const char *rack;

	json_object_foreach(votes->racks, rack, count)
	{
		bool is_spare = json_integer_value(count) <= votes_spare(votes);

		if (is_spare == can_lose)
			json_array_append_new(names, json_text(rack));
	}
	return names;
}

static json_t *votes_json(const struct votes *votes)
{
	return json_pack("{si si si so so}", "voters", (int)votes->voters, "working_voters",
		(int)votes->working, "can_lose_nodes", RP_MAX(votes_spare(votes), 0),
		"can_lose_racks", racks_select(votes, true), "cannot_lose_racks",
		racks_select(votes, false));
}

/* Prints a list of racks unless the list is empty, and frees the list. */
static void racks_print(const char *title, json_t *names)
{
	size_t count = json_array_size(names);

	for (size_t i = 0; i < count; i++) {
		const char *name = json_string_value(json_array_get(names, i));

		printf("%s%s%s", i == 0 ? title : "", ESCAPED(name), i + 1 < count ? ", " : "\n");
	}
	json_decref(names);
}

static void votes_print(const struct votes *votes)
{
	int spare = votes_spare(votes);

	/* The findings explain a missing majority. */
	if (spare < 0)
		return;
	printf("the cluster can lose %d node%s and keep its Raft majority\n", spare,
		text_plural((unsigned)spare));
	racks_print("it can lose one of these racks: ", racks_select(votes, true));
	racks_print("it cannot lose these racks: ", racks_select(votes, false));
}

/* ---- the checks ---- */

static int64_t monotonic_us(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_MONOTONIC, &ts);
	return ts.tv_sec * 1000000 + ts.tv_nsec / 1000;
}

/* Fetches a node's facts. The node has read its clock at some moment during the call. */
static bool facts_fetch(struct cluster *cluster, struct member *m, struct facts *facts)
{
	Ringpost__V1__HistoryRequest history = RINGPOST__V1__HISTORY_REQUEST__INIT;
	Ringpost__V1__ConfigRequest config = RINGPOST__V1__CONFIG_REQUEST__INIT;
	int64_t begin_us = monotonic_us();
	Ringpost__V1__HistoryReply *clock;
	Ringpost__V1__ConfigReply *dump;

	history.after_us = UINT64_MAX;
	clock = cluster_call(cluster, m, "History", &history.base);
	facts->clock_error_us = (monotonic_us() - begin_us) / 2;
	facts->clock_us = (clock ? (int64_t)clock->wall_us : 0) - begin_us - facts->clock_error_us;
	ringpost__v1__history_reply__free_unpacked(clock, NULL);
	dump = cluster_call(cluster, m, "Config", &config.base);
	if (!dump)
		return false;
	facts->options = dump->yaml[0] ? options_extract(dump->yaml) : json_object();
	ringpost__v1__config_reply__free_unpacked(dump, NULL);
	return true;
}

static void nodes_compare(json_t *findings, const struct member *m, const struct facts *own,
	const struct member *first, const struct facts *expected)
{
	int64_t offset_us = own->clock_us - expected->clock_us;

	if (m->view->version[0] && strcmp(m->view->version, first->view->version) != 0)
		report(findings, m, "warning", "version_differs",
			"finish the upgrade, so that all nodes run the same version",
			"this node runs version %s, but node %s runs %s", m->view->version,
			MEMBER_NAME(first), first->view->version);
	if (llabs(offset_us) > CLOCK_OFFSET_MAX_US + own->clock_error_us + expected->clock_error_us)
		report(findings, m, "warning", "clock_offset",
			"synchronize the clocks of all hosts with NTP",
			"the clock of this node is %.1f s %s the clock of node %s, so an older write of a key can win over a newer one",
			(double)llabs(offset_us) / 1e6, offset_us > 0 ? "ahead of" : "behind",
			MEMBER_NAME(first));
	options_compare(findings, m, own->options, first, expected->options);
}

/* Returns true for a broken path that another node has reported. Each node sees the same paths. */
static bool is_known_path(json_t *findings, const Ringpost__V1__Finding *f)
{
	json_t *known;
	size_t i;

	if (strcmp(f->check, "broken_path") != 0)
		return false;
	json_array_foreach(findings, i, known)
	{
		if (strcmp(text_of(known, "message"), f->message) == 0)
			return true;
	}
	return false;
}

/* Returns true if a finding of `node` blames one of its ports for the loss of `peer`. */
static bool blames_own_port(json_t *findings, const json_t *node, const json_t *peer)
{
	json_t *finding, *lost;
	size_t i, k;

	json_array_foreach(findings, i, finding)
	{
		json_t *peers = json_object_get(finding, "lost_peers");

		if (json_array_size(peers) < 2 ||
			!json_equal(json_object_get(finding, "node"), node))
			continue;
		json_array_foreach(peers, k, lost)
		{
			if (json_equal(lost, peer))
				return true;
		}
	}
	return false;
}

/* Removes the findings in which the lost peers of a port report the same fault from their side. */
static void remove_echoes(json_t *findings)
{
	for (size_t i = json_array_size(findings); i-- > 0;) {
		const json_t *finding = json_array_get(findings, i);
		const json_t *peers = json_object_get(finding, "lost_peers");

		if (json_array_size(peers) == 1 &&
			blames_own_port(findings, json_array_get(peers, 0),
				json_object_get(finding, "node")))
			json_array_remove(findings, i);
	}
}

static void report_omitted(
	json_t *findings, const struct member *m, const Ringpost__V1__DiagnoseReply *r)
{
	char kinds[900] = "";

	for (size_t i = 0; i < r->n_omitted_by_check; i++)
		snprintf(kinds + strlen(kinds), sizeof(kinds) - strlen(kinds), "%s%" PRIu64 " %s",
			i == 0 ? ": " : ", ", r->omitted_by_check[i]->count,
			r->omitted_by_check[i]->name);
	report(findings, m, "warning", "more_findings",
		"resolve the findings above, and run `ringpostctl doctor` again; the status page lists all queues with each problem",
		"the node has %u more finding%s%s", r->omitted, text_plural(r->omitted), kinds);
}

static void node_diagnose(json_t *findings, struct votes *votes, struct cluster *cluster,
	struct member *m, double stuck_s)
{
	Ringpost__V1__DiagnoseRequest q = RINGPOST__V1__DIAGNOSE_REQUEST__INIT;
	Ringpost__V1__DiagnoseReply *r;

	q.stuck_ns = stuck_s >= 0 ? RP_MAX((uint64_t)(stuck_s * 1e9), 1ull) : 0;
	r = cluster_call(cluster, m, "Diagnose", &q.base);
	if (!r)
		return;
	/* One node's answer says nothing about the votes of the other nodes. */
	if (!cluster->restricted)
		votes_add(votes, r);
	for (size_t i = 0; i < r->n_findings; i++)
		if (!is_known_path(findings, r->findings[i]))
			finding_add(findings, m, r->findings[i]);
	for (size_t i = 0; i < r->n_notes; i++)
		finding_add(findings, m, r->notes[i]);
	if (r->omitted > 0)
		report_omitted(findings, m, r);
	ringpost__v1__diagnose_reply__free_unpacked(r, NULL);
}

/*
 * Returns true if a member answers at its client URL. A URL that several members have, such as one
 * with localhost, says nothing about the member.
 */
static bool answers_directly(const struct cluster *cluster, const struct member *m)
{
	const char *url = m->view->client_url, *scheme_end = strstr(url, "://");
	bool uses_tls = strncmp(url, "https:", strlen("https:")) == 0;
	struct client *c = cluster->client;
	struct endpoint endpoint = {.tls = uses_tls ? c->tls : NULL};

	if (!scheme_end || (uses_tls && !c->tls))
		return false;
	for (size_t i = 0; i < cluster->nodes->n_nodes; i++) {
		const Ringpost__V1__NodeView *other = cluster->nodes->nodes[i];

		if (other != m->view && strcmp(other->client_url, url) == 0)
			return false;
	}
	endpoint.address = scheme_end + strlen("://");
	return probe_endpoint(c->loop, &endpoint) != PROBE_NO_ANSWER;
}

/*
 * Reports a member that has not answered. Only a client can tell a partition from a dead node. How
 * to give up a member depends on the cluster's state, so the condition peer_unreachable says that.
 */
static void report_silence(json_t *findings, const struct cluster *cluster, const struct member *m)
{
	bool is_cut_off = !m->view->self && !m->view->connected && answers_directly(cluster, m);

	if (is_cut_off)
		report(findings, m, "error", "cut_off",
			"check the network and the firewalls between the nodes' peer URLs, in both directions, and that the nodes have the same secret and CA",
			"the node runs and answers at %s, but node %s cannot connect to it at %s",
			m->view->client_url, NODE_TEXT(cluster->nodes->node), m->view->address);
	else
		report(findings, m, "error", "no_answer",
			"start the node, restart the node if it hangs, or repair the network", "%s",
			m->error);
}

static bool has_finding(json_t *findings, const char *check)
{
	json_t *f;
	size_t i;

	json_array_foreach(findings, i, f)
	{
		if (strcmp(text_of(f, "check"), check) == 0)
			return true;
	}
	return false;
}

/* Names the queues that are out of service, and whose last dispatcher is `m`. */
static void report_lost_queues(json_t *findings, struct cluster *cluster, const struct member *m)
{
	Ringpost__V1__QueueNamesRequest q = RINGPOST__V1__QUEUE_NAMES_REQUEST__INIT;
	/* A node of 0.11 lacks the method, and must not count as silent for that. */
	struct member first = cluster->members[0];
	uint64_t node = m->view->node;
	Ringpost__V1__QueueNamesReply *r;
	char names[900] = "";
	uint32_t named = 0;

	q.limit = NAMES_MAX;
	q.only_lost = true;
	q.dispatcher = node;
	q.silent = &node;
	q.n_silent = m->error[0] != '\0';
	r = cluster_call(cluster, &first, "QueueNames", &q.base);
	/* The rest of the buffer has space for the longest name. */
	for (; r && named < r->n_queues && strlen(names) < 560; named++)
		snprintf(names + strlen(names), sizeof(names) - strlen(names), "%s\"%s\" (%s)",
			named == 0 ? "" : ", ", r->queues[named]->name, r->queues[named]->state);
	if (named > 0 && named < r->matched)
		snprintf(names + strlen(names), sizeof(names) - strlen(names),
			", and %u more, which the status page lists", r->matched - named);
	if (named > 0)
		report(findings, m, "error", "queues_unreachable",
			"start the missing nodes; an unreachable queue starts again on another node when a client uses it, without the messages in this node's memory, and `ringpostctl copies` shows what a durable queue waits for",
			"%u queue%s of this node %s out of service: %s", r->matched,
			text_plural(r->matched), r->matched == 1 ? "is" : "are", names);
	ringpost__v1__queue_names_reply__free_unpacked(r, NULL);
}

static void lost_queues_check(json_t *findings, struct cluster *cluster)
{
	bool lacks_copies =
		has_finding(findings, "queue_offline") || has_finding(findings, "few_copies");

	for (const struct member *m = cluster->members; m < cluster->members + cluster->count;
		m++) {
		if (m->view->node != 0 && (member_is_missed(m) || lacks_copies))
			report_lost_queues(findings, cluster, m);
	}
}

static void cluster_check(
	json_t *findings, struct votes *votes, struct cluster *cluster, const struct options *o)
{
	struct member *first = &cluster->members[0];
	struct facts expected = {0};

	/* A node that waits to join has findings, but no facts. */
	if (strcmp(first->view->state, "waiting") == 0) {
		node_diagnose(findings, votes, cluster, first, o->seconds);
		return;
	}
	if (!facts_fetch(cluster, first, &expected))
		return;
	for (struct member *m = first; m < first + cluster->count; m++) {
		struct facts own = {0};

		node_diagnose(findings, votes, cluster, m, o->seconds);
		if (m != first && facts_fetch(cluster, m, &own))
			nodes_compare(findings, m, &own, first, &expected);
		if (member_is_missed(m))
			report_silence(findings, cluster, m);
		json_decref(own.options);
	}
	lost_queues_check(findings, cluster);
	remove_echoes(findings);
	votes_check(findings, first, votes);
	json_decref(expected.options);
}

/* ---- output ---- */

/* Moves the notes, which are no problems, out of the findings. Returns the notes. */
static json_t *notes_take(json_t *findings)
{
	json_t *notes = json_array();

	for (size_t i = json_array_size(findings); i-- > 0;) {
		json_t *f = json_array_get(findings, i);

		if (strcmp(text_of(f, "severity"), "note") != 0)
			continue;
		json_array_insert(notes, 0, f);
		json_array_remove(findings, i);
	}
	return notes;
}

/* Prints the findings of one severity, and returns their number. */
static unsigned findings_print(json_t *findings, const char *severity)
{
	char text[RP_ESCAPE_BYTES(2048)];
	unsigned count = 0;
	json_t *f;
	size_t i;

	json_array_foreach(findings, i, f)
	{
		const char *message = text_of(f, "message"), *remedy = text_of(f, "remedy");

		if (strcmp(text_of(f, "severity"), severity) != 0)
			continue;
		printf("%s: %s on node %s\n", severity, ESCAPED(text_of(f, "check")),
			ESCAPED(text_of(f, "name")));
		printf("  %s\n", rp_escape(text, sizeof(text), message, strlen(message)));
		printf("  remedy: %s\n\n", rp_escape(text, sizeof(text), remedy, strlen(remedy)));
		count++;
	}
	return count;
}

static int doctor_print(const struct cluster *cluster, json_t *findings, json_t *notes,
	const struct votes *votes, bool json)
{
	size_t answered = 0;
	unsigned errors, warnings;

	if (json) {
		json_t *root = json_head("ringpost.doctor", cluster->members[0].view->node);

		json_object_set(root, "findings", findings);
		json_object_set(root, "notes", notes);
		if (votes->voters > 0)
			json_object_set_new(root, "raft", votes_json(votes));
		cluster_add_unanswered(cluster, root);
		return json_print(root);
	}
	for (size_t i = 0; i < cluster->count; i++)
		answered += cluster->members[i].error[0] == '\0';
	errors = findings_print(findings, "error");
	warnings = findings_print(findings, "warning");
	findings_print(notes, "note");
	votes_print(votes);
	printf("checked %zu of %zu nodes: %u error%s, %u warning%s\n", answered, cluster->count,
		errors, text_plural(errors), warnings, text_plural(warnings));
	return 0;
}

int doctor(struct client *c, const struct options *o)
{
	json_t *findings = json_array(), *notes = NULL;
	struct votes votes = {.racks = json_object()};
	struct cluster cluster;
	int rc = cluster_open(&cluster, c, o);

	if (rc == 0) {
		cluster_check(findings, &votes, &cluster, o);
		notes = notes_take(findings);
		rc = cluster_failed(&cluster) ||
		     doctor_print(&cluster, findings, notes, &votes, o->json) != 0 ||
		     json_array_size(findings) > 0;
	}
	json_decref(findings);
	json_decref(notes);
	json_decref(votes.racks);
	cluster_close(&cluster);
	return rc;
}

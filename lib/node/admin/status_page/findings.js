// SPDX-License-Identifier: Apache-2.0

// The findings of the nodes' diagnosis, in one group for each kind.

import {OUT_OF_SERVICE, queueLink} from "/ui/queue_parts.js";
import {banner, card, count, el, link, pill, plural, url} from "/ui/widgets.js";

const SHOWN_IN_GROUP = 3;
const CONSUMER_PROBLEMS = "consumer_problems";
const POOL_FAILURES = ["jobs_failing", "tasks_failing", "jobs_unanswered", "no_worker_ready"];
// The kinds by which the list of queues can select, from the most to the least urgent.
const QUEUE_CHECKS = ["outcomes_full", "queue_full", ...POOL_FAILURES, "failed_tasks", "poison_message", "parked_messages", "dead_letters",
	"outcomes_nearly_full", "no_capable_consumer", "awaiting_trials", "pool_saturated", "no_consumer"];
const SEVERITIES = ["error", "warning", "note"];
const SEVERITY_COLOURS = {error: "red", warning: "amber", note: "muted"};

const bySeverity = (a, b) => SEVERITIES.indexOf(a.severity) - SEVERITIES.indexOf(b.severity);

// Returns the groups, the worst first. A group has its `check`, its `severity`, the `list` that the nodes have sent, and its `total`.
export async function loadFindings(cluster) {
	const groups = new Map(), groupOf = check => groups.get(check) ?? groups.set(check, {check, list: [], omitted: 0}).get(check);
	for (const {member, reply} of await cluster.askAll("Diagnose", {polls: true})) {
		for (const f of [...reply.findings, ...reply.notes])
			groupOf(f.check).list.push({...f, member});
		for (const {name, count: omitted} of reply.omitted_by_check)
			groupOf(name).omitted += omitted;
		// A node of 0.11 does not say what it omits.
		if (reply.omitted > 0 && reply.omitted_by_check.length === 0)
			groupOf("other").omitted += reply.omitted;
	}
	// Every node reports the offline queues of the whole cluster.
	groups.get("queue_offline")?.list.splice(1);
	// The findings about nodes and consumers precede those about queues, which they often cause.
	return [...groups.values()]
		.map(g => ({...g, total: g.list.length + g.omitted, severity: g.list.sort(bySeverity)[0]?.severity ?? "warning"}))
		.sort((a, b) => bySeverity(a, b) || QUEUE_CHECKS.indexOf(a.check) - QUEUE_CHECKS.indexOf(b.check) || a.check.localeCompare(b.check));
}

// A node only counts the offline queues. Their names replace the count if `lost`, a reply of Cluster.lostQueues(), has all of them.
export function nameOfflineQueues(groups, lost) {
	const finding = groups.find(g => g.check === "queue_offline")?.list[0];
	const names = lost.queues.filter(q => q.state === "offline").map(q => `"${q.name}"`);
	if (finding && names.length > 0 && lost.queues.length === lost.matched)
		finding.message = names.length > 1 ? `the durable queues ${names.join(", ")} are offline` : `the durable queue ${names[0]} is offline`;
}

// A remedy has its commands in backquotes.
export const withCommands = text => text.split("`").map((part, i) => i % 2 ? el("code", part) : part);

const kindName = check => check.replaceAll("_", " ");
const queuesUrl = check => url("queues", {problem: check, order: check === "failed_tasks" && check});

function subjectLink(f) {
	if (f.check === "queue_offline")
		return link(queuesUrl(OUT_OF_SERVICE), "List the queues");
	return f.queue ? link(url("queue", {name: f.queue}), "Open queue") : link(url("nodes"), `Node ${f.member.label}`);
}

// Leads to the findings of a group beyond the `shown` ones.
function moreLink({check, list, total}, shown) {
	const text = `${count(total - shown)} more`;
	if (QUEUE_CHECKS.includes(check))
		return link(queuesUrl(check), `${text}: list the queues`);
	if (list.length > shown)
		return link(url("", {findings: check}), `${text}: show them`);
	if (check === CONSUMER_PROBLEMS || list[0]?.consumer)
		return link(url("consumers", {problem: CONSUMER_PROBLEMS}), `${text}: list the consumers`);
	return [`${text}: run `, el("code", "ringpostctl doctor")];
}

// The findings of one kind have nearly the same remedy, so a closed group shows only the first one.
function groupRow(group, isOpen) {
	const shown = isOpen ? group.list : group.list.slice(0, SHOWN_IN_GROUP);
	return el("div.finding",
		el("div", pill(kindName(group.check), SEVERITY_COLOURS[group.severity]), group.total > 1 && el("span.muted", ` ${count(group.total)}`)),
		el("div", shown.map((f, i) => el("div.item", el("div", el("p", f.message), (isOpen || i === 0) && el("p", withCommands(f.remedy))), subjectLink(f))),
			group.total > shown.length && el("div.item", el("p", moreLink(group, shown.length)))));
}

// `open` is the kind whose findings are all shown.
export function findingsCard(groups, open) {
	const total = groups.filter(g => g.severity !== "note").reduce((sum, g) => sum + g.total, 0);
	return groups.length > 0 && card(total > 0 ? "Needs attention" : "Notes", total > 0 && el("span.muted", plural(total, "finding")),
		groups.map(g => groupRow(g, g.check === open)));
}

// Names the failing pools, which may be missing from the deepest queues because failures are quick.
export function failingPools(groups) {
	const failures = groups.filter(g => POOL_FAILURES.includes(g.check));
	const items = [...[...new Set(failures.flatMap(g => g.list.map(f => f.queue)))].map(queueLink),
		...failures.filter(g => g.omitted > 0).map(g => link(queuesUrl(g.check), `${count(g.omitted)} more with "${kindName(g.check)}"`))];
	return items.length > 0 && banner("red", el("b", "Worker pools that fail or have no ready worker: "), items.map((item, i) => [i > 0 && ", ", item]));
}

// SPDX-License-Identifier: Apache-2.0

// The view of one queue.

import {CallError, call} from "/ui/api.js";
import {QUEUE_SCORES} from "/ui/cluster.js";
import {findingsCard, loadFindings} from "/ui/findings.js";
import {isOutage, outageCard, outageFindings} from "/ui/outage.js";
import {charts, consumerColumns, failedFigure, firstMessages, hiddenNote, isPool, lower, messageTable, queueState, recentResults, taskLink, wordsOf} from "/ui/queue_parts.js";
import {trackConsumers, trackQueues} from "/ui/rates.js";
import {TASK_STATES, errorText, taskSearch} from "/ui/tasks.js";
import {DASH, age, bar, button, bytes, card, count, duration, el, link, multiline, note, percent, pill, plural, table, tiles, timeOfDay, url} from "/ui/widgets.js";

const TASKS_SHOWN = 25;

const keyed = q => q.affinity_hits + q.affinity_misses;

// Describes a quantile of a histogram by the upper bound of its bucket.
function quantile(buckets, share) {
	let left = share * buckets.reduce((sum, b) => sum + b.count, 0);
	const bucket = left > 0 && buckets.find(b => (left -= b.count) <= 0);
	return !bucket ? DASH : bucket.le_us ? `\u2264 ${duration(bucket.le_us * 1000)}` : `> ${duration(buckets.at(-2).le_us * 1000)}`;
}

// Shows names with their counts, the largest first, and each count's share of `whole`.
const tallyTable = ([name, unit], list, whole, colour) => table([
	[name, "text", t => t.name || el("span.muted", "name still on disk")],
	[unit, "number", t => count(t.count)],
	["Share", "number.span", t => [bar(0, t.count / whole, colour(t)), el("span.share", percent(t.count / whole))]],
], list.toSorted((a, b) => b.count - a.count), "None so far.");

// A fault has the code OK, because its requester gets the response, but must not look like a success.
const jobResults = q => [
	...q.job_codes.map(t => t.name === "OK" ? {...t, count: t.count - q.job_faults} : t),
	{name: "marked as a fault", count: q.job_faults},
].filter(t => t.count > 0);

const timesTable = rows => table([
	["Time", "", ([name]) => name],
	...[["Median", 0.5], ["p90", 0.9], ["p99", 0.99]].map(([heading, share]) => [heading, "number", ([, buckets]) => quantile(buckets, share)]),
], rows);

const jobCards = q => [
	card("Jobs by code", el("span.muted", `${count(q.recent_failures)} of ${count(q.recent_jobs)} failed in 5 min`),
		tallyTable(["Code", "Jobs"], jobResults(q), q.job_codes.reduce((sum, t) => sum + t.count, 0),
			t => t.name === "OK" ? "green" : t.name === "CANCELLED" ? "muted" : "red")),
	card(`Times of ${lower(wordsOf(q).items)}`, el("span.muted", "An HTTP relay's first chunk precedes the body"),
		timesTable([["Wait", q.wait_times], ["To the first chunk", q.first_chunk_times], ["Run", q.run_times]])),
];

// The cards about a queue's jobs, groups and missing workers, as far as the queue has any.
function poolCards(q) {
	const cards = [
		q.missing_capabilities.length > 0 && card("Jobs without a capable worker", null,
			tallyTable(["Missing capability", "Ready"], q.missing_capabilities, q.ready, () => "amber")),
		q.largest_groups.length > 0 && card("Largest groups", el("span.muted", `of ${plural(q.groups, "group")}`),
			tallyTable(["Group", "Ready"], q.largest_groups, q.ready, () => "blue")),
		...(q.first_chunk_times.length > 0 ? jobCards(q) : []),
		q.first_chunk_times.length === 0 && q.run_times.length > 0 &&
			card("Times of tasks", null, timesTable([["Wait", q.wait_times], ["Run", q.run_times]])),
	].filter(Boolean);
	return cards.length > 0 && el("div.pools", cards);
}

function taskCard({name, tasks}, mayList) {
	const columns = TASK_STATES.map(state => [state[0].toUpperCase() + state.slice(1), "number",
		t => mayList && t[state] > 0 ? link(url("tasks", {queue: name, state}), count(t[state])) : count(t[state])]);
	return card("Tasks", [el("span.muted", `the kept outcomes take ${bytes(tasks.kept_bytes)}`), mayList && taskSearch({queue: name}, false)], table(columns, [tasks]));
}

const allTasks = (queue, state, total) => link(url("tasks", {queue, state}), `List all ${count(total)}`);
const hiddenTasks = queue => hiddenNote("tasks", `read permission on /q/${queue}/t/`);

const runningCard = (queue, total, reply) => card("Running tasks", el("span.muted", plural(total, "task")),
	reply.hidden ? hiddenTasks(queue) : [table([
		["Task", "text", t => taskLink(queue, t.id)],
		["Progress", "wrap", t => t.progress ? multiline(t.progress) : DASH],
		["Attempt", "number", t => count(t.attempt)],
		["Submitted", "number", t => `${duration(t.age_ns)} ago`],
	], reply.tasks, "No task is running any more."), total > TASKS_SHOWN && note(`These are the ${reply.tasks.length} oldest running tasks. `, allTasks(queue, "running", total))]);

const failureCard = (queue, {failed: total, old_failures: old}, reply) => card("Failed tasks",
	el("span.muted", `${plural(total, "task")}${old > 0 ? `, ${count(old)} older than a day` : ""}; run the last day's again with `, el("code", "ringpostctl task retry QUEUE --all")),
	reply.hidden ? hiddenTasks(queue) : [table([
		["Task", "text", t => taskLink(queue, t.id)],
		["Code", "", t => pill(t.code, "red")],
		["Reason", "wrap", t => errorText(t.reason, t.frame)],
		["Attempts", "number", t => count(t.attempt)],
		["Failed", "number", t => `${duration(t.age_ns)} ago`],
	], reply.tasks.toReversed(), "No failed task is left."), total > TASKS_SHOWN && note(`These are the ${reply.tasks.length} newest failures. `, allTasks(queue, "failed", total))]);

function slotsTile(q) {
	const all = QUEUE_SCORES.consumers(q);
	if (q.is_pool)
		return ["Ready workers", `${count(q.workers_ready)} of ${count(all)}`, plural(q.slots_free, "free slot")];
	return ["Free slots", count(q.slots_free), plural(all, lower(wordsOf(q).consumer))];
}

const queueHeading = name => el("h1", link(url("queues"), "Queues"), " / ", name);

// Shows a queue that no node dispatches. `lastSeen` describes the queue's contents if this visit has seen them.
function absentQueue(cluster, {record, findings, lastSeen}) {
	const node = cluster.label(record.dispatcher), uptime_ns = cluster.members.find(m => m.node === record.dispatcher)?.status?.uptime_ns;
	if (isOutage(record.state))
		return [queueHeading(record.name), outageCard(record, node, lastSeen), findingsCard(outageFindings(findings, record.state))];
	if (record.state)
		return [queueHeading(record.name), card("Starting", null, note(`Queue "${record.name}" is durable, and is being started or taken over. Its last dispatcher is node ${node}.`))];
	return [queueHeading(record.name), card("Not running", null,
		el("p.note.error", `No node has queue "${record.name}" now. Its last dispatcher is node ${node}, which has been up for ${duration(uptime_ns)}. `,
			"The queue was only in memory, so its messages and jobs are lost if that node has crashed. The queue starts again, empty, when a client uses it."),
		lastSeen && note(lastSeen))];
}

const runningQueue = ({cluster, access}, {q, words, attached, moreConsumers, clients, messages, parked, running, failures, durable, settings}) => [
	el("div.title", queueHeading(q.name), queueState(q),
		el("span.muted", `dispatched by ${cluster.label(q.dispatcher)}, shard ${q.shard}`),
		!messages.hidden && button(url("trace", {queue: q.name}), `Trace the next ${words.item}`)),
	tiles([
		[words.items, count(q.messages), q.depth_max >= 2 ** 32 - 1 ? "no limit" : q.depth_max ? `limit ${count(q.depth_max)}` : "empty"],
		[words.ready, count(q.ready), `oldest ${age(q.ready_oldest_ns)}`],
		[words.unacked, count(q.in_flight), `oldest ${age(q.in_flight_oldest_ns)}`],
		slotsTile(q),
		...(isPool(q) ? [["Failed in 5 min", failedFigure(q), `of ${plural(recentResults(q), q.recent_attempts > 0 ? "attempt" : words.item)}`]] : []),
		...(keyed(q) > 0 ? [["Affinity hits", percent(q.affinity_hits / keyed(q)), `of ${count(keyed(q))} with a key`]] : []),
		["Size", bytes(q.bytes), q.bytes_max >= 2 ** 60 ? "no limit" : q.bytes_max ? `limit ${bytes(q.bytes_max)}` : "empty"],
		["Redelivered", count(q.redeliveries), `${count(q.dead_letters)} dead-lettered`],
		["Refused", count(q.refused), q.tasks && q.discarded === 0 ? "submissions" : `${count(q.discarded)} discarded`],
	]),
	...(q.tasks ? [taskCard(q, access.reads_tasks)] : []),
	...(running ? [runningCard(q.name, q.tasks.running, running)] : []),
	...(failures ? [failureCard(q.name, q.tasks, failures)] : []),
	charts(q.points, words),
	poolCards(q),
	...(durable ? [card("Copies", el("span.muted", `${durable.durability}, ${durable.state}, ${durable.copies_wanted} wanted, at least ${durable.min_copies}`), table([
		["Node", "text.node", c => cluster.label(c.node)],
		["State", "", c => pill(c.state)],
		["Lag", "number", c => bytes(c.lag_bytes)],
		["Waiting for", "number", c => age(c.lag_ns)],
	], durable.copies, "The queue has no copy."))] : []),
	card(words.consumers, moreConsumers && link(url("consumers", {filter: q.name}), `${attached.length} of ${count(QUEUE_SCORES.consumers(q))}: list all`), table([
		...consumerColumns(cluster, words),
		["Client", "text", c => [clients.get(c.uuid)?.user, clients.get(c.uuid)?.client].filter(Boolean).join(" at ") || DASH],
	], attached, `The queue has no ${lower(words.consumer)}.`)),
	...(parked ? [card("Parked messages", el("span.muted", `${plural(q.parked, "message")}; requeue with `, el("code", "ringpostctl parked requeue QUEUE")),
		messageTable(q, parked))] : []),
	card(`Queued ${lower(words.items)}`, !messages.hidden && el("span.muted", `Select a ${words.item} to trace it`), messageTable(q, messages)),
	card("Definition", el("span.muted", "Change it with ", el("code", "ringpostctl queue set")), table([
		["Setting", "mono", s => s.name], ["Value", "text", s => s.applies || s.value], ["Source", "text", s => s.source], ["Meaning", "wrap.muted", s => s.help],
	], settings.filter(s => !["default", "limits.queue_bytes"].includes(s.source)), "Every setting has its default.")),
	card("Counters on the dispatcher", null, table([
		["Counter", "mono", c => c.name], ["Value", "number", c => count(c.value)], ["Meaning", "wrap.muted", c => c.text],
	], q.counters.filter(c => c.value > 0), "All counters are zero.")),
];

export const queueView = {
	parent: "queues",
	queueOf: settings => settings.name,
	async load({cluster, access}, {name = ""}, visit) {
		const {node, record} = await cluster.locate(name), request = {queue: name, exact: true};
		if (record)
			return {record, findings: isOutage(record.state) && await loadFindings(cluster), lastSeen: visit.lastSeen};
		const [state, attached, messages, {settings}] = await Promise.all([call("Queues", request, node), call("Consumers", request, node),
			firstMessages(access, name, node), call("Settings", {queue: name}, node)]);
		// A busy node refuses this call, and the page then omits the copies.
		const durable = await call("Copies", request, node).then(reply => reply.queues[0], () => null);
		if (!state.queues[0]?.here)
			throw new CallError(`Queue "${name}" has just moved or ended.`, 0);
		const parked = state.queues[0].parked > 0 && await firstMessages(access, name, node, true);
		const [running, failures] = await Promise.all(["running", "failed"].map(listed => {
			const total = state.queues[0].tasks?.[listed] ?? 0, shown = Math.min(total, TASKS_SHOWN);
			// A listing begins with the oldest task, but the newest failures matter most.
			const skip = listed === "failed" ? total - shown : 0;
			return shown > 0 && (access.reads_tasks ? call("Tasks", {queue: name, state: listed, max: shown, skip}) : {hidden: true});
		}));
		// Only a consumer's own node knows the client.
		const others = cluster.members.filter(m => m.node !== node && attached.consumers.some(c => c.node === m.node));
		const replies = [attached, ...(await cluster.askAll("Consumers", request, others)).map(r => r.reply)];
		const clients = new Map(replies.flatMap(r => r.consumers).filter(c => c.here).map(c => [c.uuid, c]));
		const [q] = trackQueues(state);
		visit.lastSeen = `At ${timeOfDay(Date.now())}, the queue had ${count(q.messages)} ${lower(q.messages === 1 ? wordsOf(q).item : wordsOf(q).items)}.`;
		return {q, words: wordsOf(q), attached: trackConsumers(attached), moreConsumers: attached.page?.more, clients, messages, parked, running, failures, durable, settings};
	},
	draw: (context, data) => data.record ? absentQueue(context.cluster, data) : runningQueue(context, data),
};

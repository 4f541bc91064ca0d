// SPDX-License-Identifier: Apache-2.0

// What several views show about queues, their consumers and their messages.

import {call, user} from "/ui/api.js";
import {QUEUE_SCORES} from "/ui/cluster.js";
import {DASH, age, bytes, chart, compact, count, duration, el, link, meter, multiline, note, percent, pill, rate, table, url} from "/ui/widgets.js";

const VALUE_CHARS_SHOWN = 60;
const MESSAGES_WANTED = 10, MESSAGE_CALLS_MAX = 20, MESSAGE_PAUSE_MS = 20;
// The nodes report a delivery without progress as a finding after this time.
const STUCK_NS = 30e9;

// The setting `problem` with which the list of queues has only those that are out of service.
export const OUT_OF_SERVICE = "out_of_service";

export const queueLink = name => el("a", {href: url("queue", {name}), title: name}, name);
export const taskLink = (queue, id) => link(url("task", {queue, id}), id);
const latest = (row, key) => rate(row.points.at(-1)[key]);

// A queue with jobs or tasks is a worker pool, whose users have other words for the same figures.
export const MESSAGE_WORDS = {items: "Messages", item: "message", consumers: "Consumers", consumer: "Consumer", ready: "Ready", unacked: "Unacked",
	published: "Enqueued", delivered: "Delivered", acked: "Acked", acks: "Acks/s", deliveries: "Deliveries/s", prefetch: "Prefetch"};
const POOL_WORDS = {consumers: "Workers", consumer: "Worker", ready: "Waiting", unacked: "Running",
	published: "Submitted", delivered: "Started", acked: "Answered", acks: "Answers/s", deliveries: "Starts/s", prefetch: "Slots"};
export const CLUSTER_WORDS = {...MESSAGE_WORDS, items: "Messages, jobs and tasks", published: "Published"};

export function wordsOf(q) {
	const hasJobs = q.job_codes.length > 0;
	// An empty pool in which no job has ever ended has had tasks, whose outcomes have expired.
	const hadTasks = q.is_pool && !hasJobs && q.messages === 0;
	if (q.tasks || q.recent_attempts > 0 || hadTasks)
		return {...POOL_WORDS, items: hasJobs ? "Jobs and tasks" : "Tasks", item: hasJobs ? "job or task" : "task"};
	return hasJobs || q.is_pool ? {...POOL_WORDS, items: "Jobs", item: "job"} : MESSAGE_WORDS;
}

export const isPool = q => wordsOf(q) !== MESSAGE_WORDS;
export const lower = word => word.toLowerCase();

export function charts(points, words) {
	const rates = [[words.published, "published", "blue"], [words.delivered, "delivered", "violet"], [words.acked, "acked", "green"]];
	if (points.some(p => p.refused > 0))
		rates.push(["Refused", "refused", "amber"]);
	if (points.some(p => p.failed > 0))
		rates.push(["Failed", "failed", "red"]);
	return el("div.charts",
		chart(`${words.items} per second`, points, rates, compact, compact),
		chart(`Queued ${lower(words.items)}`, points, [[`${words.ready} and ${lower(words.unacked)}`, "messages", "amber"]], count, compact),
		chart("Wait before delivery", points, [["Mean", "wait_ns", "blue"]], duration, duration, 200e3));
}

// Returns the share of a queue's limits that its backlog uses.
function fillOf(q) {
	return q.depth_max ? Math.max(q.messages / q.depth_max, q.bytes / q.bytes_max) : 0;
}

export const recentResults = q => q.recent_jobs + q.recent_attempts;
const failedShare = q => QUEUE_SCORES.failures(q) / recentResults(q);
const isFailing = q => q.failing || q.tasks_failing;
export const failedFigure = q => el(isFailing(q) ? "b.red" : "span", percent(failedShare(q)));

export function queueState(q) {
	if (fillOf(q) >= 1)
		return pill("full", "red");
	if (q.waits_for === "space for outcome")
		return pill("no space for results", "red");
	if (q.lacks_worker)
		return pill("no worker is ready", "red");
	if (isFailing(q))
		return pill("failing");
	if (fillOf(q) >= 0.9)
		return pill("nearly full");
	if (q.paused)
		return pill("paused");
	// In a worker pool, the silence may be that of a long job or task.
	if (q.silent_ns >= STUCK_NS && !q.is_pool)
		return pill("ack overdue");
	const consumer = lower(wordsOf(q).consumer);
	if (QUEUE_SCORES.consumers(q) > 0 && (q.missing_capabilities.length > 0 || q.waits_for === "no capable consumer"))
		return pill(`no capable ${consumer}`);
	if (q.waits_for === "trial")
		return pill("trials", "blue");
	// The workers may be starting, and nothing has had to wait for them yet.
	if (q.is_pool && q.workers_ready === 0 && QUEUE_SCORES.consumers(q) > 0)
		return pill("no worker is ready");
	if (q.saturated)
		return pill("saturated");
	if (QUEUE_SCORES.consumers(q) > 0)
		return pill("active");
	return pill(q.messages > 0 ? `no ${consumer}` : "idle");
}

const withUnit = (n, one, many) => [count(n), " ", el("span.muted", lower(n === 1 ? one : many))];

// Failures that are all past their first day are no alarm.
const keptFailures = ({tasks}) => tasks?.failed > 0 ? el(tasks.failed > tasks.old_failures ? "b.red" : "span", count(tasks.failed)) : DASH;

// `sort` maps an order to the link in a column's heading.
export function queueTable(cluster, rows, empty, sort = () => null) {
	return table([
		["Queue", "text", q => queueLink(q.name), sort("name")],
		["State", "state", queueState],
		["Dispatcher", "text.node.minor", q => cluster.label(q.dispatcher)],
		["Of limit", "minor", q => meter(fillOf(q))],
		["Queued", "number", q => withUnit(q.messages, wordsOf(q).item, wordsOf(q).items), sort("messages")],
		["In flight", "number.minor", q => count(q.in_flight), sort("unacked")],
		["Size", "number.minor", q => bytes(q.bytes), sort("bytes")],
		["Oldest", "number", q => age(QUEUE_SCORES.oldest(q)), sort("oldest")],
		["Served by", "number", q => withUnit(QUEUE_SCORES.consumers(q), wordsOf(q).consumer, wordsOf(q).consumers), sort("consumers")],
		["Free slots", "number", q => count(q.slots_free)],
		["In/s", "number.minor", q => latest(q, "published")],
		["Done/s", "number", q => latest(q, "acked")],
		["Failed in 5 min", "number", failedFigure, sort("failures")],
		["Kept failed tasks", "number", keptFailures, sort("failed_tasks")],
		["Enqueued", "number.minor", q => count(q.enqueued), sort("enqueued")],
	], rows, empty);
}

const revokedHandlers = c => c.busy > 0 &&
	el("div.amber", {title: "Handlers that still run for jobs that were cancelled or have timed out"}, `+ ${count(c.busy)} revoked`);

export const consumerColumns = (cluster, words, sort = () => null) => [
	[words.consumer, "text", c => el("span", {title: c.uuid}, c.name || c.uuid)],
	["Node", "text.node", c => cluster.label(c.node)],
	["State", "", c => pill(c.failing && ["ready", "full"].includes(c.state) ? "failing" : c.state)],
	[words.unacked, "number", c => [count(c.unacked), revokedHandlers(c)], sort("unacked")],
	[words.prefetch, "number", c => count(c.prefetch)],
	["Mean run", "number", c => age(c.run_mean_ns)],
	["Longest run", "number.minor", c => age(c.run_longest_ns)],
	["Failures", "number", c => count(c.failures)],
	[`Oldest ${lower(words.unacked)}`, "number", c => age(c.oldest_ns), sort("oldest")],
	["Silent for", "number", c => age(c.silent_ns), sort("silent")],
	[words.deliveries, "number", c => latest(c, "delivered")],
	[words.acks, "number", c => latest(c, "acked")],
];

function whyWaiting(q, m) {
	if (m.waits_for === "delay")
		return `delay: ${duration(m.ready_in_ns)} left`;
	if (q.lacks_worker && m.waits_for)
		return "no worker is ready";
	return m.waits_for.replace("consumer", lower(wordsOf(q).consumer)) || DASH;
}

function messageState(q, m) {
	const word = ["ready", "unacked"].includes(m.state) ? lower(wordsOf(q)[m.state]) : m.state;
	return pill(word);
}

// Splits a message into its dead-letter header, if there is one, and the start of its value.
function decode(message) {
	const text = new TextDecoder().decode(Uint8Array.from(atob(message.value), c => c.charCodeAt(0)));
	const end = text.indexOf("\n");
	let letter;
	try {
		letter = end > 0 ? JSON.parse(text.slice(0, end)).dead_letter : null;
	} catch {
		// An ordinary value need not be JSON.
	}
	return {...message, letter, text: text.slice(letter ? end + 1 : 0).slice(0, 200)};
}

// Fetches the first page of a queue's messages. A dispatcher ends a page early at a message that is only on its
// disk, and starts to read that message.
export async function firstMessages(access, queue, node, parked = false) {
	if (!access.reads_messages)
		return {hidden: true};
	const reply = await call("Messages", {queue, exact: true, parked}, node);
	for (let i = 0; i < MESSAGE_CALLS_MAX && reply.page?.more && reply.messages.length < MESSAGES_WANTED; i++) {
		await new Promise(resolve => setTimeout(resolve, MESSAGE_PAUSE_MS));
		const next = await call("Messages", {queue, exact: true, parked, page: reply.page}, node);
		reply.messages.push(...next.messages);
		reply.page = next.page;
	}
	return reply;
}

export const hiddenNote = (what, right = "the role root") => note(user() ? `Only a user with ${right} sees ${what}.` :
	`While auth is off, only a browser on the node's host sees ${what}.`);

export function messageTable(q, reply) {
	if (reply.hidden)
		return hiddenNote("messages");
	const rows = reply.messages.map(decode);
	// A producer can forge a header, so a member may have any type.
	const member = (m, name) => ["string", "number"].includes(typeof m.letter?.[name]) ? String(m.letter[name]) : "";
	const details = rows.some(m => m.letter) ? [
		["From queue", "text", m => member(m, "queue") && queueLink(member(m, "queue"))],
		["Reason", "text", m => [member(m, "reason") && pill(member(m, "reason"), "red"), multiline(member(m, "detail"))]],
		["Deliveries", "number", m => member(m, "deliveries")],
	] : [
		["State", "", m => messageState(q, m)],
		["Why waiting", "", m => whyWaiting(q, m)],
		...(rows.some(m => m.group) ? [["Group", "text", m => m.group || DASH]] : []),
		["Deliveries", "number", m => count(m.attempt)],
		["Last reason", "text", m => m.reason ? multiline(m.reason) : DASH],
	];
	return [table([
		["Id", "mono", m => link(url("trace", {queue: q.name, id: m.id}), m.id)],
		["Key", "text", m => m.task ? [pill("task", "blue"), " ", taskLink(q.name, m.key)] : m.key],
		...details,
		["Age", "number", m => duration(m.age_ns)],
		["Size", "number", m => bytes(m.size)],
		["Value", "text.mono", m => el("span", {title: m.text}, m.text.length > VALUE_CHARS_SHOWN ? `${m.text.slice(0, VALUE_CHARS_SHOWN)}\u2026` : m.text)],
	], rows, "The queue is empty."), reply.page?.more && note(`These are the ${rows.length} oldest ${lower(wordsOf(q).items)}.`)];
}

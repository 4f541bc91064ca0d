// SPDX-License-Identifier: Apache-2.0

// The views of the status page, and the loop that refreshes them.
//
// The fragment of the URL selects a view and holds all of its settings, as in #/queues?order=bytes. A
// view has two functions: load() fetches the data, and draw() turns the data into elements.

import {CallError, Cluster, CONSUMER_SCORES, QUEUE_SCORES, call, firstMessages, hex, listTasks, logIn, logOut, peekTask, trackConsumers, trackQueues, user} from "/ui/cluster.js";
import {isFinished, taskCards, taskState} from "/ui/task.js";
import {DASH, age, banner, bar, bitRate, bytes, card, chart, compact, count, duration, el, meter, moveCursor, note, patch, percent, pill, rate, stateColour, table, tiles} from "/ui/widgets.js";

const REFRESH_MS = 2000;
const ROW_LIMITS = [25, 100, 500];
const OVERVIEW_QUEUES = 8;
const OVERVIEW_FINDINGS = 5;
const DEAD_LETTER_QUEUES_SHOWN = 5;
const DURABLE_QUEUES_SHOWN = 100;
const TASKS_SHOWN = 25;
const VALUE_CHARS_SHOWN = 60;
const USAGE_ROWS_SHOWN = 200;
// The nodes report a delivery without progress as a finding after this time.
const STUCK_NS = 30e9;
const TRACE_WAIT_S = 60;

const url = (view, settings = {}) => {
	const query = String(new URLSearchParams(Object.entries(settings).filter(([, value]) => value)));
	return `#/${view}${query && "?"}${query}`;
};
const link = (href, text) => el("a", {href}, text);
const button = (href, text) => el("a.button", {href}, text);
const queueLink = name => el("a", {href: url("queue", {name}), title: name}, name);
const taskLink = (queue, id) => link(url("task", {queue, id}), id);
const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;
const latest = (row, key) => rate(row.points.at(-1)[key]);

// ---- parts that several views share ----

// A queue with jobs or tasks is a worker pool, whose users have other words for the same figures.
const MESSAGE_WORDS = {items: "Messages", item: "message", consumers: "Consumers", consumer: "Consumer", ready: "Ready", unacked: "Unacked",
	published: "Enqueued", delivered: "Delivered", acked: "Acked", acks: "Acks/s", deliveries: "Deliveries/s", prefetch: "Prefetch"};
const POOL_WORDS = {consumers: "Workers", consumer: "Worker", ready: "Waiting", unacked: "Running",
	published: "Submitted", delivered: "Started", acked: "Answered", acks: "Answers/s", deliveries: "Starts/s", prefetch: "Slots"};
const CLUSTER_WORDS = {...MESSAGE_WORDS, items: "Messages, jobs and tasks", published: "Published"};

function wordsOf(q) {
	const hasJobs = q.job_codes.length > 0;
	// An empty pool in which no job has ever ended has had tasks, whose outcomes have expired.
	const hadTasks = q.is_pool && !hasJobs && q.messages === 0;
	if (q.tasks || q.recent_attempts > 0 || hadTasks)
		return {...POOL_WORDS, items: hasJobs ? "Jobs and tasks" : "Tasks", item: hasJobs ? "job or task" : "task"};
	return hasJobs || q.is_pool ? {...POOL_WORDS, items: "Jobs", item: "job"} : MESSAGE_WORDS;
}

const isPool = q => wordsOf(q) !== MESSAGE_WORDS;
const lower = word => word.toLowerCase();

function charts(points, words) {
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

const keyed = q => q.affinity_hits + q.affinity_misses;
const recentResults = q => q.recent_jobs + q.recent_attempts;
const failedShare = q => QUEUE_SCORES.failures(q) / recentResults(q);
const isFailing = q => q.failing || q.tasks_failing;
const failedFigure = q => el(isFailing(q) ? "b.red" : "span", percent(failedShare(q)));

function queueState(q) {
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

// `sort` maps an order to the link in a column's heading.
function queueTable(cluster, rows, empty, sort = () => null) {
	return table([
		["Queue", "text", q => queueLink(q.name), sort("name")],
		["State", "state", queueState],
		["Dispatcher", "text.minor", q => cluster.label(q.dispatcher)],
		["Of limit", "minor", q => meter(fillOf(q))],
		["Queued", "number", q => withUnit(q.messages, wordsOf(q).item, wordsOf(q).items), sort("messages")],
		["In flight", "number.minor", q => count(q.in_flight), sort("unacked")],
		["Size", "number.minor", q => bytes(q.bytes), sort("bytes")],
		["Oldest", "number", q => age(QUEUE_SCORES.oldest(q)), sort("oldest")],
		["Served by", "number", q => withUnit(QUEUE_SCORES.consumers(q), wordsOf(q).consumer, wordsOf(q).consumers), sort("consumers")],
		["Free slots", "number", q => count(q.slots_free)],
		["In/s", "number.minor", q => latest(q, "published")],
		["Done/s", "number", q => latest(q, "acked")],
		["Failed", "number", failedFigure, sort("failures")],
		["Enqueued", "number.minor", q => count(q.enqueued), sort("enqueued")],
	], rows, empty);
}

const revokedHandlers = c => c.busy > 0 &&
	el("div.amber", {title: "Handlers that still run for jobs that were cancelled or have timed out"}, `+ ${count(c.busy)} revoked`);

const consumerColumns = (cluster, words, sort = () => null) => [
	[words.consumer, "text", c => el("span", {title: c.uuid}, c.name || c.uuid)],
	["Node", "text", c => cluster.label(c.node)],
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

const TASK_STATES = ["Waiting", "Delayed", "Running", "Succeeded", "Failed", "Cancelled"];

// The form opens the page of a task. Without `queue`, the form also asks for the queue's name.
const taskSearch = (queue, settings = {}) => el("form.search", {id: "find-task", role: "search"},
	el("input", {name: "queue", type: queue ? "hidden" : "text", value: queue ?? settings.queue, placeholder: "Queue", "aria-label": "Queue", required: ""}),
	el("input", {name: "task", value: settings.id, placeholder: "Task id", "aria-label": "Task id", required: ""}),
	el("button", "Find"));

function taskCard({name, tasks}) {
	const columns = TASK_STATES.map(state => [state, "number", t => count(t[state.toLowerCase()])]);
	return card("Tasks", [el("span.muted", `the kept outcomes take ${bytes(tasks.kept_bytes)}`), taskSearch(name)], table(columns, [tasks]));
}

const hiddenNote = (what, right = "the role root") => note(user() ? `Only a user with ${right} sees ${what}.` :
	`While auth is off, only a browser on the node's host sees ${what}.`);

const hiddenTasks = queue => hiddenNote("tasks", `read permission on /q/${queue}/t/`);

const runningCard = (queue, total, reply) => card("Running tasks", el("span.muted", plural(total, "task")),
	reply.hidden ? hiddenTasks(queue) : [table([
		["Task", "text", t => taskLink(queue, t.id)],
		["Progress", "wrap", t => t.progress || DASH],
		["Attempt", "number", t => count(t.attempt)],
		["Submitted", "number", t => `${duration(t.age_ns)} ago`],
	], reply.tasks, "No task is running any more."), total > TASKS_SHOWN && note(`These are the ${reply.tasks.length} oldest running tasks.`)]);

const failureCard = (queue, total, reply) => card("Failed tasks",
	el("span.muted", `${plural(total, "task")}; run again with `, el("code", "ringpostctl task retry QUEUE --all")),
	reply.hidden ? hiddenTasks(queue) : [table([
		["Task", "text", t => taskLink(queue, t.id)],
		["Code", "", t => pill(t.code, "red")],
		["Reason", "wrap", t => [t.reason || DASH, t.frame && el("div.mono.muted", t.frame)]],
		["Attempts", "number", t => count(t.attempt)],
		["Failed", "number", t => `${duration(t.age_ns)} ago`],
	], reply.tasks.toReversed(), "No failed task is left."), total > TASKS_SHOWN && note(`These are the ${reply.tasks.length} newest failures.`)]);

function messageTable(q, reply) {
	if (reply.hidden)
		return hiddenNote("messages");
	const rows = reply.messages.map(decode);
	// A producer can forge a header, so a member may have any type.
	const member = (m, name) => ["string", "number"].includes(typeof m.letter?.[name]) ? String(m.letter[name]) : "";
	const details = rows.some(m => m.letter) ? [
		["From queue", "text", m => member(m, "queue") && queueLink(member(m, "queue"))],
		["Reason", "text", m => [member(m, "reason") && pill(member(m, "reason"), "red"), " ", member(m, "detail")]],
		["Deliveries", "number", m => member(m, "deliveries")],
	] : [
		["State", "", m => messageState(q, m)],
		["Why waiting", "", m => whyWaiting(q, m)],
		...(rows.some(m => m.group) ? [["Group", "text", m => m.group || DASH]] : []),
		["Deliveries", "number", m => count(m.attempt)],
		["Last reason", "text", m => m.reason || DASH],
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

function diskUsage(status) {
	const size = status.disk_used_bytes + status.disk_free_bytes;
	return size ? [meter(status.disk_used_bytes / size), `${bytes(status.disk_used_bytes)} of ${bytes(size)}`] : "?";
}

function nodeTable(cluster) {
	const figure = fn => m => m.status ? fn(m.status) : "?";
	// The leader also knows the members that do not answer.
	const members = cluster.raft?.members ?? [];
	const raft = fn => m => members.filter(r => r.node === m.node).map(fn)[0] ?? "?";
	return table([
		["Node", "text", m => el("b", m.label)],
		["State", "state", m => pill(m.status?.state ?? "no answer")],
		...(cluster.usesRaft ? [
			["Raft", "", raft(r => pill(r.role, r.role === "leader" ? "blue" : "muted"))],
			["Entries behind", "number", raft(r => count(r.lag_entries))],
		] : []),
		["Message memory", "span.usage", figure(s => [meter(s.memory_bytes / s.memory_limit_bytes), `${bytes(s.memory_bytes)} of ${bytes(s.memory_limit_bytes)}`])],
		...(cluster.usesRaft ? [["Disk", "span.usage", figure(diskUsage)]] : []),
		["Links up", "number", figure(s => el(s.links_up < s.peers ? "b.red" : "span", s.peers ? `${s.links_up} of ${s.peers}` : DASH))],
		["Queues", "number", figure(s => count(s.dispatched))],
		["Messages", "number", figure(s => count(s.messages))],
		["Consumers", "number", figure(s => count(s.consumers))],
		["etcd clients", "number", figure(s => count(s.connections))],
		["Uptime", "number", figure(s => duration(s.uptime_ns))],
		["Version", "", m => m.version || "?"],
		["Id", "mono.muted", m => m.node === "0" ? "?" : hex(m.node)],
	], cluster.members);
}

const RX_DROPS = ["nic_rx_missed", "nic_rx_errors", "impair_rx_drops"];
const TX_DROPS = ["tx_full_drops", "tx_down_drops", "tx_nomem_drops", "tx_size_drops", "tx_refused_drops", "tx_stuck_drops", "nic_tx_errors", "impair_tx_drops"];

// Shows the frames that a port has dropped since the start, and the rate while it drops frames.
function drops(port, names) {
	const sum = figures => names.reduce((n, name) => n + figures[name], 0);
	return [count(sum(port.counters)), sum(port.rates) > 0 && el("b.red", ` (+${compact(sum(port.rates))}/s)`)];
}

function portState({link_up, bond_members, bond_members_up}) {
	if (!link_up)
		return pill("down");
	return pill(bond_members_up < bond_members ? `${bond_members_up} of ${bond_members} NICs up` : "up");
}

const portTable = ports => table([
	["Port", "text", p => [el("b", p.member.label), ` ports[${p.index}]`]],
	["State", "state", p => portState(p.counters)],
	["Speed", "number", p => bitRate(p.counters.speed_bytes || NaN)],
	["Packets in/s", "number", p => compact(p.rates.rx_packets)],
	["Packets out/s", "number", p => compact(p.rates.tx_packets)],
	["In", "number", p => bitRate(p.rates.rx_bytes)],
	["Out", "number", p => bitRate(p.rates.tx_bytes)],
	["Dropped in", "number", p => drops(p, RX_DROPS)],
	["Dropped out", "number", p => drops(p, TX_DROPS)],
], ports);

const loadTable = loads => table([
	["Node", "text", l => el("b", l.member.label)],
	["Load", "wrap.loads", l => l.shares.map((share, i) => el("span", el("span.muted", `shard ${i} `), meter(share), el("span.share", percent(share))))],
], loads);

// Shows what carries the messages to a peer.
function carrier(l) {
	if (l.state !== "up")
		return l.grpc_up ? pill("fallback") : pill("nothing", "red");
	const path = l.paths.find(p => p.active) ?? l.bundle_links[0];
	return path?.transport === "tcp" ? [pill("DPDK", "blue"), ` ports[${path.port}]`] : pill("kernel", "muted");
}

async function loadFindings(cluster) {
	const results = await cluster.askAll("Diagnose", {polls: true});
	const list = results.flatMap(({member, reply}) => reply.findings.map(f => ({...f, member})));
	list.sort((a, b) => (b.severity === "error") - (a.severity === "error"));
	return {list, total: results.reduce((sum, r) => sum + r.reply.omitted, list.length)};
}

// A remedy has its commands in backquotes.
const withCommands = text => text.split("`").map((part, i) => i % 2 ? el("code", part) : part);

const findingRow = f => el("div.finding",
	el("div", pill(f.check.replaceAll("_", " "), f.severity === "error" ? "red" : "amber")),
	el("div", el("p", f.message), el("p", withCommands(f.remedy))),
	f.queue ? link(url("queue", {name: f.queue}), "Open queue") : link(url("nodes"), `Node ${f.member.label}`));

const POOL_FAILURES = ["jobs_failing", "jobs_unanswered", "tasks_failing", "no_worker_ready"];

// Names the failing pools, which may be missing from the deepest queues because failures are quick.
function failingPools(findings) {
	const names = [...new Set(findings.filter(f => POOL_FAILURES.includes(f.check)).map(f => f.queue))];
	return names.length > 0 && banner("red", el("b", "Worker pools that fail or have no ready worker: "),
		names.map((name, i) => [i > 0 && ", ", queueLink(name)]));
}

// Returns the RankRequest for the settings of a sortable list.
const rankRequest = (settings, scores, order) => ({
	order: Object.hasOwn(scores, settings.order) ? settings.order : order,
	limit: ROW_LIMITS.find(n => n === Number(settings.limit)) ?? ROW_LIMITS[0],
	contains: settings.filter ?? "",
	after: settings.order === "name" ? settings.after ?? "" : "",
});

// Draws a sortable list with its filter. `body` receives the function for the links in the headings.
function rankedList(view, title, settings, {request, rows, matched}, body) {
	const sort = order => ({href: url(view, {...settings, order, after: ""}),
		direction: order === request.order && (order === "name" ? "ascending" : "descending")});
	const larger = matched > rows.length && ROW_LIMITS.find(n => n > request.limit);
	return [
		el("div.title", el("h1", title), el("input", {id: `filter-${view}`, type: "search", maxlength: 255,
			placeholder: "Filter by queue name", "aria-label": "Filter by queue name", value: settings.filter ?? ""})),
		card(`${count(rows.length)} of ${count(matched)}${request.after && " remaining"}`, [
			larger && button(url(view, {...settings, limit: larger}), `Show ${larger}`),
			request.after && button(url(view, {...settings, after: ""}), "First page"),
			view === "queues" && request.order === "name" && matched > rows.length &&
				button(url(view, {...settings, after: rows.at(-1).name}), "Next page"),
		], body(sort)),
	];
}

// ---- views ----

const overview = {
	tab: "Overview",
	async load(cluster) {
		const [points, findings, queues, consumers] = await Promise.all([cluster.history(), loadFindings(cluster),
			cluster.rank({order: "messages", limit: ROW_LIMITS[0]}), cluster.rank({order: "silent", limit: ROW_LIMITS[0], consumers: true})]);
		return {points, findings, queues, consumers};
	},
	draw(cluster, {points, findings, queues, consumers}, settings) {
		const now = points.at(-1) ?? {}, partial = cluster.silent.length > 0;
		const total = n => `${partial ? "\u2265 " : ""}${count(n)}`;
		const shown = settings.findings ? findings.list : findings.list.slice(0, OVERVIEW_FINDINGS);
		return [
			failingPools(findings.list),
			tiles([
				["Nodes", `${cluster.members.length - cluster.silent.length} of ${cluster.members.length}`,
					!cluster.usesRaft ? "answering" : cluster.raft ? `answering, leader ${cluster.label(cluster.raft.leader)}` : "answering, no leader"],
				["Queues", total(queues.matched), partial ? "on the answering nodes" : "on all nodes"],
				["Messages, jobs, tasks", total(cluster.total("messages")), `${count(cluster.total("unacked"))} in flight`],
				["Consumers and workers", total(consumers.matched), `${count(cluster.total("consumers"))} connected`],
				["Published", `${rate(now.published)}/s`, `${rate(now.acked)}/s acked`],
				["Message memory", bytes(cluster.total("memory_bytes")), `of ${bytes(cluster.total("memory_limit_bytes"))}`],
			]),
			findings.total > 0 && card("Needs attention",
				shown.length < findings.list.length ? link(url("", {findings: "all"}), `Show ${findings.list.length} findings`)
					: el("span.muted", shown.length < findings.total ? `${shown.length} of ${count(findings.total)} findings` : plural(findings.total, "finding")),
				shown.map(findingRow)),
			charts(points, CLUSTER_WORDS),
			card("Deepest queues", link(url("queues"), "All queues"),
				queueTable(cluster, queues.rows.slice(0, OVERVIEW_QUEUES), "There are no queues yet. A queue exists as soon as a client uses its name.")),
			card("Nodes", link(url("nodes"), cluster.total("ports") > 0 ? "Ports, lcores and links" : "Lcores and links"), nodeTable(cluster)),
		];
	},
};

const queues = {
	tab: "Queues",
	async load(cluster, settings) {
		const request = rankRequest(settings, QUEUE_SCORES, "messages");
		return {request, ...await cluster.rank(request)};
	},
	draw: (cluster, data, settings) => rankedList("queues", "Queues", settings, data,
		sort => queueTable(cluster, data.rows, "No queue matches.", sort)),
};

const consumers = {
	tab: "Consumers and workers",
	async load(cluster, settings) {
		const request = {...rankRequest(settings, CONSUMER_SCORES, "silent"), consumers: true};
		return {request, ...await cluster.rank(request)};
	},
	draw: (cluster, data, settings) => rankedList("consumers", "Consumers and workers", settings, data, sort => table(
		[["Queue", "text", c => queueLink(c.queue), sort("name")], ...consumerColumns(cluster, {...MESSAGE_WORDS, consumer: "Name", unacked: "In flight", prefetch: "Slots"}, sort)],
		data.rows, "No consumer or worker matches.")),
};

function slotsTile(q) {
	const all = QUEUE_SCORES.consumers(q);
	if (q.is_pool)
		return ["Ready workers", `${count(q.workers_ready)} of ${count(all)}`, plural(q.slots_free, "free slot")];
	return ["Free slots", count(q.slots_free), plural(all, lower(wordsOf(q).consumer))];
}

const queue = {
	parent: "queues",
	async load(cluster, {name = ""}) {
		const node = await cluster.dispatcher(name), request = {queue: name, exact: true};
		const [state, attached, messages, {settings}] = await Promise.all([call("Queues", request, node), call("Consumers", request, node),
			firstMessages(name, node), call("Settings", {queue: name}, node)]);
		// A busy node refuses this call, and the page then omits the copies.
		const durable = await call("Copies", request, node).then(reply => reply.queues[0], () => null);
		if (!state.queues[0]?.here)
			throw new CallError(`Queue "${name}" has just moved or ended.`, 0);
		const parked = state.queues[0].parked > 0 && await firstMessages(name, node, true);
		const [running, failures] = await Promise.all(["running", "failed"].map(listed => {
			const total = state.queues[0].tasks?.[listed] ?? 0, shown = Math.min(total, TASKS_SHOWN);
			// A listing begins with the oldest task, but the newest failures matter most.
			return shown > 0 && listTasks(name, listed, shown, listed === "failed" ? total - shown : 0);
		}));
		// Only a consumer's own node knows the client.
		const others = cluster.members.filter(m => m.node !== node && attached.consumers.some(c => c.node === m.node));
		const replies = [attached, ...(await cluster.askAll("Consumers", request, others)).map(r => r.reply)];
		const clients = new Map(replies.flatMap(r => r.consumers).filter(c => c.here).map(c => [c.uuid, c]));
		const [q] = trackQueues(state);
		return {q, words: wordsOf(q), attached: trackConsumers(attached), moreConsumers: attached.page?.more, clients, messages, parked, running, failures, durable, settings};
	},
	draw: (cluster, {q, words, attached, moreConsumers, clients, messages, parked, running, failures, durable, settings}) => [
		el("div.title", el("h1", link(url("queues"), "Queues"), " / ", q.name), queueState(q),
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
			["Refused", count(q.refused), `${count(q.discarded)} discarded`],
		]),
		...(q.tasks ? [taskCard(q)] : []),
		...(running ? [runningCard(q.name, q.tasks.running, running)] : []),
		...(failures ? [failureCard(q.name, q.tasks.failed, failures)] : []),
		charts(q.points, words),
		poolCards(q),
		...(durable ? [card("Copies", el("span.muted", `${durable.durability}, ${durable.state}, ${durable.copies_wanted} wanted, at least ${durable.min_copies}`), table([
			["Node", "text", c => cluster.label(c.node)],
			["State", "", c => pill(c.state)],
			["Lag", "number", c => bytes(c.lag_bytes)],
			["Waiting for", "number", c => age(c.lag_ns)],
		], durable.copies, "The queue has no copy."))] : []),
		card(words.consumers, moreConsumers && el("span.muted", `the first ${attached.length}`), table([
			...consumerColumns(cluster, words),
			["Client", "text", c => [clients.get(c.uuid)?.user, clients.get(c.uuid)?.client].filter(Boolean).join(" at ") || DASH],
		], attached, `The queue has no ${lower(words.consumer)}.`)),
		...(parked ? [card("Parked messages", el("span.muted", `${plural(q.parked, "message")}; requeue with `, el("code", "ringpostctl parked requeue QUEUE")),
			messageTable(q, parked))] : []),
		card(`Queued ${lower(words.items)}`, !messages.hidden && el("span.muted", `Select a ${words.item} to trace it`), messageTable(q, messages)),
		card("Definition", el("span.muted", "Change it with ", el("code", "ringpostctl queue set")), table([
			["Setting", "mono", s => s.name], ["Value", "text", s => s.value], ["Source", "text", s => s.source], ["Meaning", "wrap.muted", s => s.help],
		], settings.filter(s => !["default", "limits.queue_bytes"].includes(s.source)), "Every setting has its default.")),
		card("Counters on the dispatcher", null, table([
			["Counter", "mono", c => c.name], ["Value", "number", c => count(c.value)], ["Meaning", "wrap.muted", c => c.text],
		], q.counters.filter(c => c.value > 0), "All counters are zero.")),
	],
};

const deadLetters = {
	tab: "Dead letters",
	async load(cluster) {
		const {rows} = await cluster.rank({order: "messages", dead_letters: true, limit: ROW_LIMITS.at(-1)});
		const lists = await Promise.all(rows.filter(q => q.messages > 0).slice(0, DEAD_LETTER_QUEUES_SHOWN).map(async q =>
			({q, reply: await firstMessages(q.name, q.dispatcher)})));
		return {rows, lists};
	},
	draw: (cluster, {rows, lists}) => [
		el("h1", "Dead letters"),
		card("Dead-letter queues", el("span.muted", "Replay messages with ", el("code", "ringpostctl dead-letters replay QUEUE")),
			queueTable(cluster, rows, "There are no dead letters. A queue policy with dead_letter names the queue that receives discarded messages.")),
		lists.map(({q, reply}) => card(queueLink(q.name), el("span.muted", plural(q.messages, "message")), messageTable(q, reply))),
	],
};

const replicas = {
	tab: "Replicas",
	load: cluster => cluster.usesRaft ? cluster.durableQueues() : [],
	draw: (cluster, rows) => [
		el("h1", "Replicas"),
		card("Durable queues", rows.length > DURABLE_QUEUES_SHOWN && el("span.muted", `${DURABLE_QUEUES_SHOWN} of ${count(rows.length)}, those with problems first`), table([
			["Queue", "text", q => queueLink(q.name)],
			["Durability", "", q => q.durability],
			["State", "", q => pill(q.state === "remote" ? "no answer" : q.state)],
			["Copies", "wrap", q => q.copies.map(c => [pill(`${cluster.label(c.node)}: ${c.state}`, stateColour(c.state)), " "])],
			["Wanted", "number", q => count(q.copies_wanted)],
			["Minimum", "number", q => count(q.min_copies)],
			["Messages", "number", q => q.fromDispatcher ? count(q.messages) : "?"],
			["Largest lag", "number", q => q.fromDispatcher ? bytes(Math.max(0, ...q.copies.map(c => c.lag_bytes))) : "?"],
		], rows.slice(0, DURABLE_QUEUES_SHOWN), "There are no durable queues. On a node with data_dir, a queue goes to disk with its first message or task.")),
	],
};

const nodes = {
	tab: "Nodes",
	async load(cluster) {
		const [results, ports, loads] = await Promise.all([cluster.askAll("Links"), cluster.ports(), cluster.loads()]);
		return {links: results.flatMap(({member, reply}) => reply.links.map(l => ({...l, member}))), ports, loads};
	},
	draw(cluster, {links, ports, loads}) {
		const sum = (l, field) => l.bundle_links.reduce((n, b) => n + b[field], 0);
		const conditions = cluster.members.flatMap(member => (member.status?.conditions ?? []).map(c => ({...c, member})));
		links.sort((a, b) => (a.state === "up") - (b.state === "up"));
		return [
			el("h1", "Nodes"),
			card("Members", null, nodeTable(cluster)),
			conditions.length > 0 && card("Health conditions", null, table([
				["Node", "text", c => el("b", c.member.label)],
				["Condition", "", c => pill(c.name.replaceAll("_", " "), c.fails_readiness ? "red" : "amber")],
				["For", "number", c => duration(c.duration_ns)],
				["Cause and remedy", "wrap", c => withCommands(c.message)],
			], conditions)),
			ports.length > 0 && card("DPDK ports", el("span.muted", "Drops are frames since the node's start"), portTable(ports)),
			card("Lcores", el("span.muted", "The share of the last second in which each shard had work"), loadTable(loads)),
			card("Links", el("span.muted", "Each end reports its own view"), table([
				["From", "text", l => el("b", l.member.label)],
				["To", "text", l => cluster.label(l.node)],
				["Link", "", l => pill(l.state, l.state === "up" ? "green" : "red")],
				["Reached by", "", carrier],
				["gRPC fallback", "", l => !l.grpc_up ? pill("down") : l.fallback_streams > 0 ? pill("in use") : pill("standby", "muted")],
				["Round trip", "number", l => age(l.rtt_ns)],
				["Up for", "number", l => age(l.up_ns)],
				["Sent", "number", l => l.state === "up" ? bytes(sum(l, "bytes_sent")) : DASH],
				["Received", "number", l => l.state === "up" ? bytes(sum(l, "bytes_received")) : DASH],
				["Failures", "number", l => count(l.downs)],
				["Reason", "wrap", l => l.state === "up" ? l.last_down && el("span.muted", `${duration(l.down_ago_ns)} ago: ${l.last_down}`)
					: l.last_refusal || l.obstacle || l.last_down],
			], links, "The node has no peers.")),
		];
	},
};

const amount = (q, n) => q.resource.endsWith("_bytes") ? bytes(n) : count(n);
const usedShare = q => q.limited && q.used > 0 ? q.used / q.limit : 0;
const memoryOf = u => u.connection_bytes + u.inbox_bytes;

const usage = {
	tab: "Usage",
	load: cluster => cluster.askAll("Quotas"),
	draw(cluster, results) {
		const rowsOf = list => results.flatMap(({member, reply}) => reply[list].map(row => ({...row, member})));
		const quotas = rowsOf("quotas").sort((a, b) => usedShare(b) - usedShare(a));
		const users = rowsOf("users").sort((a, b) => memoryOf(b) - memoryOf(a));
		const quotasCut = quotas.length > USAGE_ROWS_SHOWN;
		const usersCut = users.length > USAGE_ROWS_SHOWN || results.some(r => r.reply.users_omitted);
		return [
			card("Quotas", el("span.muted", quotasCut ? "Only the fullest are shown" : "Each node applies the limits to itself"), table([
				["Prefix", "text", q => el("b", q.prefix || "all queues")],
				["Resource", "", q => q.resource],
				["Node", "text", q => q.member.label],
				["Of limit", "minor", q => meter(usedShare(q))],
				["Used", "number", q => amount(q, q.used)],
				["Limit", "number", q => q.limited ? amount(q, q.limit) : DASH],
				["Refusals", "number", q => count(q.refusals)],
			], quotas.slice(0, USAGE_ROWS_SHOWN), "The cluster has no quotas.")),
			card("Users", usersCut && el("span.muted", "Only the largest are shown"), table([
				["User", "text", u => u.name ? el("b", u.name) : el("span.muted", "requesters of other nodes")],
				["Node", "text", u => u.member.label],
				["Connections", "number", u => count(u.connections)],
				["Sessions", "number.minor", u => count(u.sessions)],
				["Consumers", "number.minor", u => count(u.consumers)],
				["Subscriptions", "number.minor", u => count(u.subscriptions)],
				["Connection memory", "number", u => bytes(u.connection_bytes)],
				["Inbox memory", "number", u => bytes(u.inbox_bytes)],
			], users.slice(0, USAGE_ROWS_SHOWN), "No user is connected.")),
		];
	},
};

function timeline(cluster, t) {
	const end_ns = Math.max(t.age_ns, t.steps.at(-1)?.at_ns ?? 0, 1);
	const steps = t.steps.map((s, i) => ({...s, until_ns: t.steps[i + 1]?.at_ns ?? end_ns, last: i === t.steps.length - 1}));
	return [
		tiles([
			["State", t.ended ? "finished" : "in the queue", t.waits_for ? `waiting: ${t.waits_for}` : t.steps.at(-1)?.step],
			[t.ended ? "Total time" : "Age", duration(t.age_ns), "since the put"],
			["Deliveries", count(Math.max(0, ...t.steps.map(s => s.attempt))), t.omitted ? `${t.omitted} steps are omitted` : t.ended ? "in total" : "so far"],
			["Size", bytes(t.size), "of the value"],
		]),
		card(`Message ${t.id}, key ${t.key}`, el("span.muted", "Times are on the dispatcher's clock"), table([
			["After", "number", s => duration(s.at_ns)],
			["Step", "", s => pill(s.step)],
			["Timeline", "wide", s => bar(s.at_ns / end_ns, Math.max(s.until_ns / end_ns, 1e-9), s.step === "delivered" ? "blue" : s.last && t.ended ? "green" : "amber")],
			["Lasted", "number", s => s.last && t.ended ? DASH : duration(Math.max(0, s.until_ns - s.at_ns))],
			["Node", "text", s => s.node === "0" ? DASH : cluster.label(s.node)],
			["Consumer", "mono", s => s.consumer],
			["Cause", "text", s => s.why],
		], steps, "No step has been recorded.")),
	];
}

const trace = {
	parent: "queues",
	// `visit` keeps its contents until the user leaves the view.
	async load(cluster, {queue: name = "", id}, visit) {
		if (visit.trace?.ended)
			return visit.trace;
		visit.node ??= await cluster.dispatcher(name);
		id ??= visit.trace?.id;
		if (!id && !(Date.now() < visit.until_ms)) {
			visit.above = (await call("Trace", {queue: name, next: 1, for_ns: String(TRACE_WAIT_S * 1e9)}, visit.node)).above;
			visit.until_ms = Date.now() + TRACE_WAIT_S * 1000;
		}
		visit.trace = (await call("Trace", id ? {queue: name, id} : {queue: name, above: String(visit.above)}, visit.node)).traces[0];
		return visit.trace;
	},
	draw: (cluster, t, settings) => [
		el("h1", link(url("queues"), "Queues"), " / ", queueLink(settings.queue), " / Trace"),
		t ? timeline(cluster, t) : card("Waiting for the next message", null, note("The timeline appears when a message arrives in the queue.")),
	],
};

const task = {
	tab: "Tasks",
	// The owner of a queue may read its tasks, but not the state of the cluster.
	needsNoCluster: true,
	// The page asks again only for an unfinished task, and keeps the input of the first reply.
	async load(cluster, {queue: name, id}, visit) {
		if (!name || !id)
			return {};
		if (!visit.task) {
			visit.task = await peekTask(name, id, true);
		} else if (visit.task.status && !isFinished(visit.task.status)) {
			const {status, refusal} = await peekTask(name, id, false);
			visit.task = {...visit.task, status, refusal};
		}
		return visit.task;
	},
	draw: (cluster, found, settings) => [
		el("div.title", el("h1", found.status ? [queueLink(settings.queue), " / ", settings.id] : "Tasks"),
			found.status && taskState(found.status), taskSearch(null, settings)),
		found.status ? taskCards(found) : card(found.refusal ? "No task to show" : "Find a task", null,
			note(found.refusal ?? "Enter the queue and the id. The id of a Python function's task has the form FUNCTION:ID.")),
	],
};

const VIEWS = new Map([["", overview], ["queues", queues], ["task", task], ["consumers", consumers], ["dead-letters", deadLetters],
	["replicas", replicas], ["usage", usage], ["nodes", nodes], ["queue", queue], ["trace", trace]]);

// ---- the frame ----

// The current view and its settings. `cluster` and `data` are from the last load that has succeeded.
let page;
// The text for the login form, or null while the page needs no login.
let login = null;
let timer, loads = 0;

function health({cluster, error}) {
	if (error && error.code === undefined)
		return pill("disconnected", "red");
	if (!cluster)
		return null;
	const states = cluster.members.map(m => m.error ? "unreachable" : m.status.state);
	const severe = ["unreachable", "unhealthy"].find(s => states.includes(s)), worst = severe ?? states.find(s => s !== "ready");
	if (!worst)
		return pill(states.length > 1 ? "all nodes ready" : "ready", "green");
	return pill(`${plural(states.filter(s => s === worst).length, "node")} ${worst}`, severe ? "red" : "amber");
}

const header = () => [
	el("a.brand", {href: url("")}, el("img", {src: "/ui/icon.svg", width: 24, height: 24, alt: ""}), "Ringpost"),
	el("nav", login === null && [...VIEWS].filter(([, view]) => view.tab).map(([name, view]) =>
		el("a", {href: url(name), "aria-current": (page.view.parent ?? page.name) === name && "page"}, view.tab))),
	login === null && el("div.session", health(page), page.cluster && el("span", `through ${page.cluster.self.label}`),
		user() && el("button", {id: "log-out"}, `Log out ${user()}`)),
];

const loginForm = () => el("form.card.login",
	el("h1", "Log in"),
	el("p.muted", "The status page needs a user with the role root or ringpost-monitor. The owner of a queue can ", link(url("task"), "look up its tasks"), "."),
	el("label", "User", el("input", {name: "user", autocomplete: "username", required: "", autofocus: ""})),
	el("label", "Password", el("input", {name: "password", type: "password", autocomplete: "current-password"})),
	el("button", "Log in"),
	login && el("p.red", {role: "alert"}, login));

// The banners share one element, so that a new banner does not displace a focused input.
function content() {
	const {cluster, error, loaded_ms} = page;
	const banners = [
		error && banner("red", error.message, loaded_ms && ` The figures below are from ${new Date(loaded_ms).toLocaleTimeString("en-GB")}.`),
		cluster?.silent.length > 0 && banner("amber", el("b", "The figures are incomplete: "), cluster.silent.map(m => m.error).join("; "), "."),
	].filter(Boolean);
	return [el("div.banners", banners), loaded_ms && page.view.draw(cluster, page.data, page.loadedSettings)];
}

function draw() {
	const main = document.querySelector("main");
	main.classList.toggle("stale", Boolean(page.error) && login === null);
	patch(document.querySelector("header"), header());
	patch(main, login === null ? content() : [loginForm()]);
}

// Loads and draws the current view, and schedules the next refresh. A hidden tab makes no calls.
async function refresh() {
	const load = ++loads, {view, settings, visit} = page;
	clearTimeout(timer);
	if (login !== null || (document.hidden && page.loaded_ms))
		return;
	let update;
	try {
		const cluster = view.needsNoCluster ? null : await Cluster.load();
		update = page.loaded_ms ? {} : {cluster};
		update = {cluster, data: await view.load(cluster, settings, visit), loadedSettings: settings, loaded_ms: Date.now(), error: null};
	} catch (error) {
		if (!(error instanceof CallError))
			reportError(error);
		update = {...update, error};
	}
	if (load !== loads)
		return;
	Object.assign(page, update);
	if (page.error?.needsLogin)
		endSession(!user() ? "" : page.error.message.includes("permission denied") ? `User ${user()} does not have the role root or ringpost-monitor.` : "The session has expired.");
	timer = setTimeout(refresh, REFRESH_MS);
	draw();
}

function endSession(reason) {
	logOut();
	login = reason;
	loads++;
	Object.assign(page, {cluster: null, data: null, loaded_ms: null, error: null, visit: {}});
}

function navigate() {
	const [, path, query] = location.hash.match(/^#?\/?([^?]*)\??(.*)$/s);
	const name = VIEWS.has(path) ? path : "", view = VIEWS.get(name);
	const settings = Object.fromEntries(new URLSearchParams(query));
	// A list stays on the screen while it loads with new settings.
	page = {...(page?.name === name && view.tab ? page : {cluster: page?.cluster}), name, view, settings, visit: {}};
	document.title = `${view.tab ?? settings.name ?? "Trace"} \u00b7 Ringpost`;
	draw();
	const filter = document.querySelector("[type=search]");
	if (filter)
		filter.value = settings.filter ?? "";
	refresh();
}

addEventListener("hashchange", navigate);
document.addEventListener("visibilitychange", refresh);
document.addEventListener("pointermove", event => moveCursor(event) && draw());

document.addEventListener("input", event => {
	if (event.target.type !== "search")
		return;
	page.settings = {...page.settings, filter: event.target.value, after: ""};
	history.replaceState(null, "", url(page.name, page.settings));
	// Each filter costs the nodes a scan, so the page waits for a pause in the typing.
	clearTimeout(timer);
	loads++;
	timer = setTimeout(refresh, 300);
});

document.addEventListener("click", event => {
	if (event.target.id !== "log-out")
		return;
	endSession("");
	draw();
});

document.addEventListener("submit", async event => {
	const fields = event.target.elements;
	event.preventDefault();
	if (event.target.id === "find-task") {
		location.hash = url("task", {queue: fields.queue.value, id: fields.task.value});
		return;
	}
	try {
		await logIn(fields.user.value, fields.password.value);
		login = null;
		refresh();
	} catch (error) {
		login = error.message.includes("authentication failed") ? "The user name or the password is wrong." : error.message;
		draw();
	}
});

navigate();

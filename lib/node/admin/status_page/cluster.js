// SPDX-License-Identifier: Apache-2.0

// The data of the status page. The page calls the Admin methods (proto/ringpost/v1/admin.proto) of the
// node that has served it, and that node forwards calls to the other nodes. This module merges the
// responses, and turns counters into rates.

const HISTORY_MS = 600e3;
const STEP_MS = 2000;
// The most queues and consumers whose counters the page remembers.
const TRACKED_MAX = 2000;
const REDIRECTS_MAX = 4;
const MESSAGES_WANTED = 10, MESSAGE_CALLS_MAX = 20, MESSAGE_PAUSE_MS = 20;
const PORT_METRICS = "ringpost_port_", LOAD_METRIC = "ringpost_shard_busy_ratio";
const INVALID_ARGUMENT = 3, NOT_FOUND = 5, PERMISSION_DENIED = 7, UNAUTHENTICATED = 16;

// A failed call. `code` is the gRPC status, and is undefined if no response has arrived.
export class CallError extends Error {
	constructor(message, code) {
		super(message);
		this.code = code;
	}

	get needsLogin() {
		return this.code === UNAUTHENTICATED || /user name is empty|auth store is old|user name not found/.test(this.message) ||
			(this.code === PERMISSION_DENIED && this.message.startsWith("etcdserver:"));
	}
}

async function post(path, request, headers) {
	let response, text;
	try {
		response = await fetch(path, {method: "POST", headers, body: JSON.stringify(request), signal: AbortSignal.timeout(8000)});
		text = await response.text();
	} catch {
		throw new CallError("The node that serves this page does not answer.");
	}
	const body = response.headers.get("content-type") === "application/json" ? JSON.parse(text) : {message: text};
	if (!response.ok)
		throw new CallError(body.message, body.code);
	return body;
}

// ---- the session; the token lasts as long as the browser's tab ----

export const user = () => sessionStorage.getItem("user");

export async function logIn(name, password) {
	sessionStorage.setItem("token", (await post("/v3/auth/authenticate", {name, password})).token);
	sessionStorage.setItem("user", name);
}

export function logOut() {
	sessionStorage.clear();
	histories.clear();
	tracked.clear();
	portSamples.clear();
}

// Converts a node id from the decimal form of a response to the form that operators see.
export const hex = id => BigInt(id).toString(16);

// Calls an Admin method on the node with the given id, or on the serving node.
export function call(method, request = {}, node = null) {
	const headers = {"grpc-timeout": "5S"}, token = sessionStorage.getItem("token");
	if (token)
		headers.authorization = token;
	if (node)
		headers["grpc-metadata-ringpost-node"] = hex(node);
	return post(`/ui/api/${method}`, request, headers);
}

// Returns the reply of `fetchReply`, or {hidden: true} if the user may not read `what`. The node logs each
// refusal, so the page asks only once in a session.
async function unlessHidden(what, fetchReply) {
	if (sessionStorage.getItem(`hidden ${what}`))
		return {hidden: true};
	try {
		return await fetchReply();
	} catch (e) {
		if (e.code !== PERMISSION_DENIED || e.needsLogin)
			throw e;
		sessionStorage.setItem(`hidden ${what}`, "true");
		return {hidden: true};
	}
}

export const firstMessages = (queue, node, parked = false) => unlessHidden("messages", () => fetchMessages(queue, node, parked));
export const listTasks = (queue, state, max, skip) => unlessHidden(`tasks/${queue}`, () => call("Tasks", {queue, state, max, skip}));

// Returns the status of a task, or the text `refusal`. With `withInput`, the result also has the start of the input.
export async function peekTask(queue, id, withInput) {
	try {
		const reply = await call("PeekTask", {queue, id, act: withInput ? "input" : ""});
		return {status: JSON.parse(reply.status), input: reply.input, input_bytes: reply.input_bytes};
	} catch (e) {
		if (e.needsLogin || ![INVALID_ARGUMENT, NOT_FOUND, PERMISSION_DENIED].includes(e.code))
			throw e;
		return {refusal: e.message};
	}
}

// Fetches the first page of a queue's messages. A dispatcher ends a page early at a message that is only on its
// disk, and starts to read that message.
async function fetchMessages(queue, node, parked) {
	const reply = await call("Messages", {queue, exact: true, parked}, node);
	for (let i = 0; i < MESSAGE_CALLS_MAX && reply.page?.more && reply.messages.length < MESSAGES_WANTED; i++) {
		await new Promise(resolve => setTimeout(resolve, MESSAGE_PAUSE_MS));
		const next = await call("Messages", {queue, exact: true, parked, page: reply.page}, node);
		reply.messages.push(...next.messages);
		reply.page = next.page;
	}
	return reply;
}

// ---- the nodes ----

// The members at one moment. A member is a NodeView with a `label`, and with either its `status` or
// the `error` of its first failed call.
export class Cluster {
	static async load() {
		const cluster = new Cluster();
		const {nodes} = await call("Nodes");
		for (const n of nodes) {
			const unique = n.name && nodes.every(other => other === n || other.name !== n.name);
			n.label = unique ? n.name : n.node === "0" ? n.address : hex(n.node);
			if (n.node === "0")
				n.error = `the node at ${n.address} has never answered`;
		}
		cluster.self = nodes[0];
		cluster.members = nodes.sort((a, b) => a.label.localeCompare(b.label, "en", {numeric: true}));
		for (const {member, reply} of await cluster.askAll("Status"))
			member.status = reply;
		// An edge node may vanish at any time.
		cluster.members = cluster.members.filter(m => !m.edge || !m.error);
		return cluster;
	}

	get silent() {
		return this.members.filter(m => m.error && !m.edge);
	}

	label(id) {
		return id === "0" ? "unknown" : this.members.find(m => m.node === id)?.label ?? hex(id);
	}

	// Returns the Raft leader's view of the cluster. Returns undefined without Raft, or if no leader has
	// answered. A deposed leader may not know of its successor yet, so the highest term wins.
	get raft() {
		return this.members.filter(m => m.status?.raft?.leader === m.node).map(m => m.status.raft).sort((a, b) => b.term - a.term)[0];
	}

	get usesRaft() {
		return Boolean(this.self.status.raft);
	}

	// Returns the durable queues, each as its dispatcher reports it if that node answers.
	async durableQueues() {
		const rows = new Map();
		for (const {reply} of await this.askAll("Copies"))
			for (const q of reply.queues)
				if (!rows.has(q.name) || rows.get(q.name).state === "remote" || q.dispatcher === reply.node)
					rows.set(q.name, {...q, fromDispatcher: q.dispatcher === reply.node});
		return [...rows.values()].sort((a, b) => (a.state === "ok") - (b.state === "ok") || compareNames(a.name, b.name));
	}

	// Returns a field of the status, summed over the members that have answered.
	total(field) {
		return this.members.reduce((sum, m) => sum + (m.status?.[field] ?? 0), 0);
	}

	// Calls a method on all members, and returns {member, reply, received_ms} for each member that answers.
	// `request` may be a function of the member. A failure of the serving node is thrown.
	async askAll(method, request = {}, members = this.members) {
		const results = await Promise.all(members.filter(m => !m.error).map(async member => {
			try {
				const reply = await call(method, typeof request === "function" ? request(member) : request, member.node);
				return {member, reply, received_ms: Date.now()};
			} catch (e) {
				if (member.self || e.code === undefined || e.needsLogin)
					throw e;
				member.error = e.message.includes(" did not answer") ? e.message : `node ${member.label} did not answer: ${e.message}`;
				return null;
			}
		}));
		return results.filter(Boolean);
	}

	// Returns the id of a queue's dispatcher.
	async dispatcher(queue) {
		let route = await call("Route", {queue});
		if (route.dispatcher === "0")
			route = (await this.askAll("Route", {queue})).find(r => r.reply.dispatcher !== "0")?.reply ?? route;
		for (let i = 0; i < REDIRECTS_MAX && !route.dispatching_here && route.dispatcher !== "0"; i++)
			route = await call("Route", {queue}, route.dispatcher);
		if (!route.dispatching_here)
			throw new CallError(`Queue "${queue}" does not exist.`, NOT_FOUND);
		return route.node;
	}

	// Returns the first rows of the whole cluster for a RankRequest, and the number of matching rows.
	async rank(request) {
		const results = await this.askAll("Rank", request);
		const rows = results.flatMap(({reply}) => request.consumers ? trackConsumers(reply) : trackQueues(reply));
		const score = (request.consumers ? CONSUMER_SCORES : QUEUE_SCORES)[request.order];
		const queueOf = row => request.consumers ? row.queue : row.name;
		rows.sort((a, b) => score(b) - score(a) || compareNames(queueOf(a), queueOf(b)));
		return {rows: rows.slice(0, request.limit), matched: results.reduce((sum, r) => sum + r.reply.matched, 0)};
	}

	// Returns the DPDK ports of all members. A port has its `member`, its `index`, its `counters`, and their `rates`.
	async ports() {
		const results = await this.askAll("Stats", {prefix: PORT_METRICS}, this.members.filter(m => m.status?.ports > 0));
		return results.flatMap(({member, reply, received_ms}) => [...sumByPort(reply.metrics)].map(([index, counters]) =>
			({member, index, counters, rates: portRates(`${member.node}/${index}`, member.status.incarnation, counters, received_ms)})));
	}

	// Returns the members that answer, each with the busy share of each shard's lcore.
	async loads() {
		const results = await this.askAll("Stats", {prefix: LOAD_METRIC});
		return results.map(({member, reply}) => ({member, shares: reply.metrics.map(m => m.value / m.parts)}));
	}

	// Returns the points of the cluster's charts.
	async history() {
		const historyOf = m => histories.get(m.node) ?? histories.set(m.node, {samples: []}).get(m.node);
		const results = await this.askAll("History", m => ({after_us: String(lastSampleTime(historyOf(m), m.status.incarnation))}));
		for (const {member, reply, received_ms} of results)
			addSamples(historyOf(member), reply, received_ms);
		for (const m of this.silent) {
			const condition = this.self.status.conditions.find(c => c.name === "peer_unreachable" && c.message.includes(`${m.address} `));
			historyOf(m).silent_ms ??= Date.now() - (condition?.duration_ns ?? 0) / 1e6;
		}
		return sumHistories(this.members.map(historyOf));
	}
}

// ---- orders; these must agree with the node's, in lib/dataplane/shard/ranking.c ----

export const QUEUE_SCORES = {
	name: () => 0,
	messages: q => q.messages,
	unacked: q => q.in_flight,
	bytes: q => q.bytes,
	oldest: q => Math.max(q.ready_oldest_ns, q.in_flight_oldest_ns),
	consumers: q => q.consumers_local + q.consumers_remote,
	enqueued: q => q.enqueued,
	failures: q => q.recent_failures + q.recent_attempts_failed,
};
export const CONSUMER_SCORES = {name: () => 0, unacked: c => c.unacked, oldest: c => c.oldest_ns, silent: c => c.silent_ns};

// Compares by code point, which is the order of the UTF-8 bytes.
function compareNames(a, b) {
	let i = 0;
	while (i < a.length && a[i] === b[i])
		i++;
	return (a.codePointAt(i) ?? -1) - (b.codePointAt(i) ?? -1);
}

// ---- rates ----

// The history of each node, by id. `samples` includes what the page has seen of earlier incarnations. `silent_ms` is the
// time since which the node has not answered.
const histories = new Map();
// The recent points of the queues and consumers that the page has shown, least recently seen first.
const tracked = new Map();
// The latest counters of each port, by node and index.
const portSamples = new Map();

// Returns the metrics of the ports by port, without their prefix and summed over the port's queues.
function sumByPort(metrics) {
	const sums = new Map();
	for (const m of metrics) {
		const key = m.labels.match(/port="(\d+)"/)[1], name = m.name.slice(PORT_METRICS.length);
		const sum = sums.get(key) ?? sums.set(key, {}).get(key);
		sum[name] = (sum[name] ?? 0) + m.value;
	}
	return sums;
}

// Records a port's counters, and returns their increase in a second. The rates are unknown at first, and after a restart.
function portRates(key, incarnation, counters, ms) {
	const before = portSamples.get(key), seconds = (ms - before?.ms) / 1000;
	const usable = before?.incarnation === incarnation && seconds < 60;
	portSamples.set(key, {incarnation, counters, ms});
	return Object.fromEntries(Object.entries(counters).map(([name, value]) => [name, usable ? (value - before.counters[name]) / seconds : NaN]));
}

// Returns a point of a chart from two samples of counters that are `seconds` apart.
function pointBetween(before, now, seconds) {
	const increase = key => now[key] >= before?.[key] ? now[key] - before[key] : NaN;
	const point = {messages: now.messages, waits: increase("waits"), wait_sum_us: increase("wait_sum_us")};
	for (const key of ["published", "delivered", "acked", "refused", "failed"])
		point[key] = increase(key) / seconds;
	return point;
}

const withWait = point => ({...point, wait_ns: point.wait_sum_us * 1000 / point.waits});

const lastSampleTime = (history, incarnation) => history.samples.findLast(s => s.incarnation === incarnation)?.at_us ?? 0;

function addSamples(history, {samples, incarnation, now_us}, received_ms) {
	const last_us = lastSampleTime(history, incarnation);
	// The node's clock is unrelated to the browser's, so a sample is placed by its age.
	const added = samples.filter(s => s.at_us > last_us).map(s => ({...s, incarnation, ms: received_ms - (now_us - s.at_us) / 1000}));
	history.samples = [...history.samples, ...added].slice(-HISTORY_MS / STEP_MS - 1);
	history.silent_ms = undefined;
}

// Returns a node's part of the point at a time, or null if that part is unknown. A silent node adds nothing.
function partAt({samples, silent_ms}, ms) {
	if (ms >= silent_ms)
		return {};
	const i = samples.findIndex(s => s.ms >= ms), before = samples[i - 1], now = samples[i];
	if (!before || before.incarnation !== now.incarnation)
		return null;
	return pointBetween(before, now, (now.at_us - before.at_us) / 1e6);
}

// Adds up the nodes' samples on a common grid of times. A node forgets its samples when it restarts, and a sum without
// that node would look like an outage. A point therefore has values only if the part of every node is known.
function sumHistories(list) {
	const points = [], now_ms = Date.now();
	for (let ms = Math.ceil((now_ms - HISTORY_MS) / STEP_MS) * STEP_MS; ms <= now_ms; ms += STEP_MS) {
		const parts = list.map(history => partAt(history, ms)), sum = {ms};
		if (!parts.includes(null))
			for (const [key, value] of parts.flatMap(Object.entries))
				sum[key] = (sum[key] ?? 0) + value;
		points.push(withWait(sum));
	}
	// The newest points still await the nodes' next samples.
	const last = points.findLastIndex(p => "messages" in p || p.ms < now_ms - 3 * STEP_MS);
	const first = points.findIndex(p => "messages" in p);
	return first < 0 ? [] : points.slice(first, last + 1);
}

// Records a row's counters, and returns the row's points. A node may repeat a reply, and the counters of
// two nodes or of samples far apart give no useful rate.
function track(key, reply, counters) {
	const t = tracked.get(key) ?? {points: []}, seconds = (reply.at_ns - t.at_ns) / 1e9;
	tracked.delete(key);
	tracked.set(key, t);
	if (tracked.size > TRACKED_MAX)
		tracked.delete(tracked.keys().next().value);
	if (t.node === reply.node && seconds > -60 && seconds < 0.5)
		return t.points;
	const usable = t.node === reply.node && seconds > 0 && seconds < 60;
	t.points = t.points.filter(p => p.ms > Date.now() - HISTORY_MS);
	t.points.push(withWait({ms: Date.now(), ...pointBetween(usable ? t.counters : null, counters, seconds)}));
	Object.assign(t, {node: reply.node, at_ns: reply.at_ns, counters});
	return t.points;
}

// Returns the queues of a reply, each with its `points`.
export const trackQueues = reply => reply.queues.map(q => ({...q, points: track(`q/${q.name}`, reply, {
	messages: q.messages, published: q.enqueued, delivered: q.deliveries, acked: q.acks, refused: q.refused,
	failed: q.jobs_unsuccessful + q.job_faults + q.task_attempts_failed, waits: q.wait_count, wait_sum_us: q.wait_sum_ns / 1000,
})}));

// Returns the consumers of a reply, each with its `points`.
export const trackConsumers = reply => reply.consumers.map(c =>
	({...c, points: track(`c/${c.queue}/${c.uuid}`, reply, {delivered: c.deliveries, acked: c.acks})}));

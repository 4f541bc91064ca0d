// SPDX-License-Identifier: Apache-2.0

// The members of the cluster, and the merging of their responses.

import {CallError, NOT_FOUND, UNIMPLEMENTED, call, hex, queueNames, queuesCalled} from "/ui/api.js";
import {addSamples, historyOf, lastSampleTime, sumHistories, trackConsumers, trackQueues} from "/ui/rates.js";

const REDIRECTS_MAX = 4;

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

	// Returns the ids of the members that have not even reported their status.
	get silentIds() {
		return this.members.filter(m => !m.status && m.node !== "0").map(m => m.node);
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

	// Returns the durable queues, each as its dispatcher reports it if that node answers. `more` is true if a node has cut its list.
	async durableQueues() {
		const rows = new Map(), results = await this.askAll("Copies");
		for (const {reply} of results)
			for (const q of reply.queues)
				if (!rows.has(q.name) || rows.get(q.name).state === "remote" || q.dispatcher === reply.node)
					rows.set(q.name, {...q, fromDispatcher: q.dispatcher === reply.node});
		// A node calls a queue "starting" during a takeover, which never ends while Raft has no leader.
		for (const q of rows.values())
			if (q.state === "starting" && this.silentIds.includes(q.dispatcher))
				q.state = "offline";
		return {rows: [...rows.values()].sort((a, b) => (a.state === "ok") - (b.state === "ok") || compareNames(a.name, b.name)),
			more: results.some(r => r.reply.more)};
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
				// A node of an older release lacks some methods.
				if (e.code === UNIMPLEMENTED)
					return null;
				member.error = e.message.includes(" did not answer") ? e.message : `node ${member.label} did not answer: ${e.message}`;
				return null;
			}
		}));
		return results.filter(Boolean);
	}

	// Returns the reply to a QueueNamesRequest for the queues that are out of service.
	async lostQueues(request) {
		const lacksCopies = this.members.some(m => m.status?.conditions.some(c => ["queue_offline", "few_copies"].includes(c.name)));
		if (!lacksCopies && this.members.every(m => m.status))
			return {queues: [], matched: 0};
		return queueNames({...request, only_lost: true, silent: this.silentIds});
	}

	// Returns {node} with the id of a queue's dispatcher, or else {record} with its QueueName. The record's state is empty
	// for a memory queue whose node is up, but no longer has the queue. Throws an error if the queue does not exist.
	async locate(queue) {
		const node = await this.#route(queue);
		if (node)
			return {node};
		const record = (await queuesCalled(queue, this.silentIds)).find(q => q.name === queue);
		if (!record)
			throw new CallError(`Queue "${queue}" does not exist.`, NOT_FOUND);
		if (record.state)
			return {record};
		// The records do not show every cause of a stop, such as a slow disk.
		const [result] = await this.askAll("Copies", {queue, exact: true}, this.members.filter(m => m.node === record.dispatcher));
		if (!result)
			throw new CallError(`Queue "${queue}" has no dispatcher at the moment.`, NOT_FOUND);
		return {record: {...record, state: result.reply.queues[0]?.state ?? ""}};
	}

	async #route(queue) {
		const answers = node => this.members.some(m => m.node === node && !m.error);
		let route = await call("Route", {queue});
		if (route.dispatcher === "0")
			route = (await this.askAll("Route", {queue})).find(r => r.reply.dispatcher !== "0")?.reply ?? route;
		for (let i = 0; i < REDIRECTS_MAX && !route.dispatching_here && answers(route.dispatcher); i++)
			route = await call("Route", {queue}, route.dispatcher);
		return route.dispatching_here && route.node;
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

	// Returns the points of the cluster's charts.
	async history() {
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
	failed_tasks: q => q.tasks?.failed ?? 0,
};
export const CONSUMER_SCORES = {name: () => 0, unacked: c => c.unacked, oldest: c => c.oldest_ns, silent: c => c.silent_ns};

// Compares by code point, which is the order of the UTF-8 bytes.
function compareNames(a, b) {
	let i = 0;
	while (i < a.length && a[i] === b[i])
		i++;
	return (a.codePointAt(i) ?? -1) - (b.codePointAt(i) ?? -1);
}

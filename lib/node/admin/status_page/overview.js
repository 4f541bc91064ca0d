// SPDX-License-Identifier: Apache-2.0

// The first view: the state of the whole cluster.

import {failingPools, findingsCard, loadFindings, nameOfflineQueues} from "/ui/findings.js";
import {nodeTable} from "/ui/nodes.js";
import {lostCard} from "/ui/outage.js";
import {CLUSTER_WORDS, OUT_OF_SERVICE, charts, queueTable} from "/ui/queue_parts.js";
import {bytes, card, count, link, rate, tiles, url} from "/ui/widgets.js";

const QUEUES_SHOWN = 8;

export const overviewView = {
	tab: "Overview",
	async load({cluster}) {
		const [points, findings, queues, consumers, lost] = await Promise.all([cluster.history(), loadFindings(cluster),
			cluster.rank({order: "messages", limit: QUEUES_SHOWN}), cluster.rank({order: "name", limit: 1, consumers: true}),
			cluster.lostQueues({limit: QUEUES_SHOWN})]);
		nameOfflineQueues(findings, lost);
		return {points, findings, queues, consumers, lost};
	},
	draw({cluster}, {points, findings, queues, consumers, lost}, settings) {
		const now = points.at(-1) ?? {}, partial = cluster.silent.length > 0;
		const total = n => `${partial ? "\u2265 " : ""}${count(n)}`;
		return [
			failingPools(findings),
			tiles([
				["Nodes", `${cluster.members.length - cluster.silent.length} of ${cluster.members.length}`,
					!cluster.usesRaft ? "answering" : cluster.raft ? `answering, leader ${cluster.label(cluster.raft.leader)}` : "answering, no leader"],
				["Queues", total(queues.matched), lost.matched > 0 ? `and ${count(lost.matched)} out of service` : partial ? "on the answering nodes" : "on all nodes"],
				["Messages, jobs, tasks", total(cluster.total("messages")), `${count(cluster.total("unacked"))} in flight`],
				["Consumers and workers", total(consumers.matched), `${count(cluster.total("consumers"))} connected`],
				["Published", `${rate(now.published)}/s`, `${rate(now.acked)}/s acked`],
				["Message memory", bytes(cluster.total("memory_bytes")), `of ${bytes(cluster.total("memory_limit_bytes"))}`],
			]),
			lost.matched > 0 && lostCard(cluster, lost, link(url("queues", {problem: OUT_OF_SERVICE}), `List all ${count(lost.matched)}`)),
			findingsCard(findings, settings.findings),
			charts(points, CLUSTER_WORDS),
			card("Deepest queues", link(url("queues"), queues.matched > queues.rows.length ? `All ${count(queues.matched)} queues` : "All queues"),
				queueTable(cluster, queues.rows, lost.matched > 0 ? "No queue is in service." : "There are no queues yet. A queue exists as soon as a client uses its name.")),
			card("Nodes", link(url("nodes"), cluster.total("ports") > 0 ? "Ports, shards and links" : "Shards and links"), nodeTable(cluster)),
		];
	},
};

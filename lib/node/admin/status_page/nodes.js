// SPDX-License-Identifier: Apache-2.0

// The nodes, with their DPDK ports, their shards and their links.

import {hex} from "/ui/api.js";
import {withCommands} from "/ui/findings.js";
import {rateOf} from "/ui/rates.js";
import {DASH, age, bitRate, bytes, card, compact, count, duration, el, meter, percent, pill, plural, table} from "/ui/widgets.js";

const LOAD_METRIC = "ringpost_shard_busy_ratio";
// A node collects all its metrics to report the load, so the page keeps the loads this long for each queue.
const LOADS_KEEP_MS = 0.5;

function diskUsage(status) {
	const size = status.disk_used_bytes + status.disk_free_bytes;
	return size ? [meter(status.disk_used_bytes / size), `${bytes(status.disk_used_bytes)} of ${bytes(size)}`] : "?";
}

export function nodeTable(cluster) {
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

// Returns the ports of all members. Each kind of drop has its `rate`.
async function loadPorts(cluster) {
	const results = await cluster.askAll("Ports", {}, cluster.members.filter(m => m.status?.ports > 0));
	return results.flatMap(({member, reply, received_ms}) => reply.ports.map(p => ({...p, member,
		drops: p.drops.map(d => ({...d, rate: rateOf(`${member.node}/${p.port}/${d.name}`, d.count, received_ms)}))})));
}

const linkBytes = (l, field) => l.bundle_links.reduce((n, b) => n + b[field], 0);

// Returns the links of all members, those that are down first. A link has the `rates` of its bytes.
async function loadLinks(cluster) {
	const links = (await cluster.askAll("Links")).flatMap(({member, reply, received_ms}) => reply.links.map(l => {
		const rateIn = field => rateOf(`${member.node}/${l.node}/${field}`, linkBytes(l, field), received_ms);
		return {...l, member, rates: {bytes_sent: rateIn("bytes_sent"), bytes_received: rateIn("bytes_received")}};
	}));
	return links.sort((a, b) => (a.state === "up") - (b.state === "up"));
}

// Returns the members that answer, each with the busy share of each shard's lcore.
async function loadShards(cluster, visit) {
	if (!(performance.now() < visit.until_ms)) {
		visit.stats = await cluster.askAll("Stats", {prefix: LOAD_METRIC});
		visit.until_ms = performance.now() + Math.min(cluster.total("dispatched") * LOADS_KEEP_MS, 10e3);
	}
	return visit.stats.filter(({member}) => !cluster.silentIds.includes(member.node))
		.map(({member, reply}) => ({member, shares: reply.metrics.map(m => m.value / m.parts)}));
}

const detail = (...text) => el("div.muted.detail", text);
const traffic = t => [bitRate(t.bits_per_s / 8), detail(`${compact(t.packets_per_s)} packets/s`)];

// Shows the frames that a port has lost since the start, by their reason, and the rate while the port loses frames.
const dropList = drops => drops.length === 0 ? "none" : drops.map(d =>
	el("div", `${d.name.replaceAll("_", " ")} ${count(d.count)}`, d.rate > 0 && el("b.red", ` (+${compact(d.rate)}/s)`)));

const portTable = ports => table([
	["Port", "text", p => [el("b", p.member.label), ` ports[${p.port}]`]],
	["State", "state", p => pill(p.state)],
	["Device", "text", p => [p.device, detail(`driver ${p.driver}, ${plural(p.queues, "queue")}`)]],
	["Speed", "number", p => [bitRate(p.speed_mbps * 125e3 || NaN), detail(`MTU ${p.mtu}`)]],
	["Addresses", "span", p => [p.addresses.map(a => el("div", a)), detail(p.mac), p.gateways.map(g => detail(`gateway ${g}`))]],
	["Offloads", "text.minor", p => p.offloads.join(", ") || "none"],
	["In", "number", p => traffic(p.rx)],
	["Out", "number", p => traffic(p.tx)],
	["Drops", "text", p => dropList(p.drops)],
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

const linkTraffic = field => l => l.state === "up" ? [bitRate(l.rates[field]), detail(bytes(linkBytes(l, field)))] : DASH;

// A node of 0.11 reports no present reason.
function linkReason(l) {
	if (l.state !== "up")
		return withCommands(l.reason || l.last_refusal || l.obstacle || l.last_down);
	return l.last_down && el("span.muted", `${duration(l.down_ago_ns)} ago: ${l.last_down}`);
}

export const nodesView = {
	tab: "Nodes",
	async load({cluster}, settings, visit) {
		const [links, ports, loads] = await Promise.all([loadLinks(cluster), loadPorts(cluster), loadShards(cluster, visit)]);
		return {links, ports, loads};
	},
	draw({cluster}, {links, ports, loads}) {
		const conditions = cluster.members.flatMap(member => (member.status?.conditions ?? []).map(c => ({...c, member})));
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
			card("Shards", el("span.muted", "The share of a recent second in which each shard's lcore had work"), loadTable(loads)),
			card("Links", el("span.muted", "Each end reports its own view"), table([
				["From", "text", l => el("b", l.member.label)],
				["To", "text", l => cluster.label(l.node)],
				["Link", "", l => pill(l.state, l.state === "up" ? "green" : "red")],
				["Reached by", "", carrier],
				["gRPC fallback", "", l => !l.grpc_up ? pill("down") : l.fallback_streams > 0 ? pill("in use") : pill("standby", "muted")],
				["Round trip", "number", l => age(l.rtt_ns)],
				["Up for", "number", l => age(l.up_ns)],
				["Shards", "text.minor", l => l.shards.join(", ") || DASH],
				["Sent", "number", linkTraffic("bytes_sent")],
				["Received", "number", linkTraffic("bytes_received")],
				["Failures", "number", l => count(l.downs)],
				["Reason", "wrap", linkReason],
			], links, "The node has no peers.")),
		];
	},
};

// SPDX-License-Identifier: Apache-2.0

// The quotas, and what each user holds.

import {DASH, button, bytes, card, count, el, meter, table, url} from "/ui/widgets.js";

const ROWS_SHOWN = 200;

const amount = (q, n) => q.resource.endsWith("_bytes") ? bytes(n) : count(n);
const usedShare = q => q.limited && q.used > 0 ? q.used / q.limit : 0;
const memoryOf = u => u.connection_bytes + u.inbox_bytes;

export const usageView = {
	tab: "Usage",
	load: ({cluster}) => cluster.askAll("Quotas"),
	draw(context, results, settings) {
		const rowsOf = list => results.flatMap(({member, reply}) => reply[list].map(row => ({...row, member})));
		const quotas = rowsOf("quotas").sort((a, b) => usedShare(b) - usedShare(a));
		const users = rowsOf("users").sort((a, b) => memoryOf(b) - memoryOf(a));
		const shown = rows => settings.all ? rows : rows.slice(0, ROWS_SHOWN);
		const showAll = rows => shown(rows).length < rows.length && button(url("usage", {all: "true"}), `Show ${count(rows.length - ROWS_SHOWN)} more`);
		return [
			card("Quotas", [el("span.muted", "Each node applies the limits to itself"), showAll(quotas)], table([
				["Prefix", "text", q => el("b", q.prefix || "all queues")],
				["Resource", "", q => q.resource],
				["Node", "text", q => q.member.label],
				["Of limit", "minor", q => meter(usedShare(q))],
				["Used", "number", q => amount(q, q.used)],
				["Limit", "number", q => q.limited ? amount(q, q.limit) : DASH],
				["Refusals", "number", q => count(q.refusals)],
			], shown(quotas), "The cluster has no quotas.")),
			card("Users", [results.some(r => r.reply.users_omitted) && el("span.muted", "The nodes report only their largest users"), showAll(users)], table([
				["User", "text", u => u.name ? el("b", u.name) : el("span.muted", "requesters of other nodes")],
				["Node", "text", u => u.member.label],
				["Connections", "number", u => count(u.connections)],
				["Sessions", "number.minor", u => count(u.sessions)],
				["Consumers", "number.minor", u => count(u.consumers)],
				["Subscriptions", "number.minor", u => count(u.subscriptions)],
				["Connection memory", "number", u => bytes(u.connection_bytes)],
				["Inbox memory", "number", u => bytes(u.inbox_bytes)],
			], shown(users), "No user is connected.")),
		];
	},
};

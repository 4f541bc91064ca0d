// SPDX-License-Identifier: Apache-2.0

// The list of all queues.

import {QUEUE_SCORES} from "/ui/cluster.js";
import {ROW_LIMITS, listTitle, rankRequest, rankedList} from "/ui/lists.js";
import {lostCard} from "/ui/outage.js";
import {OUT_OF_SERVICE, queueTable} from "/ui/queue_parts.js";
import {button, count, url} from "/ui/widgets.js";

function lostPages(settings, {queues, matched}) {
	if (settings.problem !== OUT_OF_SERVICE)
		return matched > queues.length && button(url("queues", {filter: settings.filter, problem: OUT_OF_SERVICE}), `Show all ${count(matched)}`);
	return [settings.after && button(url("queues", {...settings, after: ""}), "First page"),
		matched > queues.length && button(url("queues", {...settings, after: queues.at(-1).name}), "Next page")];
}

export const queuesView = {
	tab: "Queues",
	isList: true,
	async load({cluster}, settings) {
		const request = rankRequest(settings, QUEUE_SCORES, "messages"), {contains, other_case} = request;
		if (settings.problem === OUT_OF_SERVICE)
			return {lost: await cluster.lostQueues({contains, other_case, after: settings.after, limit: ROW_LIMITS[1]})};
		const [ranked, lost] = await Promise.all([cluster.rank(request),
			!settings.problem && cluster.lostQueues({contains, other_case, limit: ROW_LIMITS[0]})]);
		return {list: {request, ...ranked}, lost: lost.matched > 0 && lost};
	},
	// The filter keeps its place among the elements, and thus the focus.
	draw: ({cluster}, {list, lost}, settings) => [
		listTitle("queues", "Queues", settings),
		lost && lostCard(cluster, lost, lostPages(settings, lost)),
		list && rankedList("queues", settings, list, sort => queueTable(cluster, list.rows, lost ? "No queue in service matches." : "No queue matches.", sort)),
	],
};

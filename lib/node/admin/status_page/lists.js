// SPDX-License-Identifier: Apache-2.0

// The frame of the sortable lists of queues and consumers.

import {containing} from "/ui/api.js";
import {button, card, count, el, link, pill, url} from "/ui/widgets.js";

export const ROW_LIMITS = [25, 100, 500];

// Returns the RankRequest for the settings of a sortable list.
export const rankRequest = (settings, scores, order) => ({
	order: Object.hasOwn(scores, settings.order) ? settings.order : order,
	limit: ROW_LIMITS.find(n => n === Number(settings.limit)) ?? ROW_LIMITS[0],
	...containing(settings.filter?.trim() ?? ""),
	problem: settings.problem ?? "",
	after: settings.order === "name" ? settings.after ?? "" : "",
});

// Shows the title of a list, the problem that selects its rows, and its filter.
export const listTitle = (view, title, settings) => el("div.title", el("h1", title),
	settings.problem && [pill(settings.problem.replaceAll("_", " ")), link(url(view, {...settings, problem: "", after: ""}), "Remove this condition")],
	el("input", {id: `filter-${view}`, type: "search", maxlength: 255, placeholder: "Filter by queue name", "aria-label": "Filter by queue name",
		value: settings.filter ?? ""}));

// Draws a sortable list. `body` receives the function for the links in the headings.
export function rankedList(view, settings, {request, rows, matched}, body) {
	const sort = order => ({href: url(view, {...settings, order, after: ""}),
		direction: order === request.order && (order === "name" ? "ascending" : "descending")});
	const larger = matched > rows.length && ROW_LIMITS.find(n => n > request.limit);
	const hasPages = view === "queues" && request.order === "name";
	const isAtLimit = matched > rows.length && !larger && !hasPages;
	return card(`${count(rows.length)} of ${count(matched)}${request.after && " remaining"}`, [
		larger && button(url(view, {...settings, limit: larger}), `Show ${larger}`),
		request.after && button(url(view, {...settings, after: ""}), "First page"),
		hasPages && matched > rows.length && button(url(view, {...settings, after: rows.at(-1).name}), "Next page"),
		isAtLimit && (view === "queues" ? button(sort("name").href, "Page through all by name") : el("span.muted", "Filter the list to see the others")),
	], body(sort));
}

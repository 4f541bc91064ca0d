// SPDX-License-Identifier: Apache-2.0

// The building blocks of the status page: elements, number formats, tables and charts.
//
// Clients choose queue names, message keys and values. Such text enters the document only through
// el(), as a text node or an attribute value, and is never parsed as HTML.

const SVG_TAGS = new Set(["svg", "g", "line", "path", "rect", "text"]);

// Replaces control characters, and the characters that reorder text, with visible escapes. The node writes a backslash
// before an x as \x5c.
function printable(text) {
	return text.replaceAll("\\x5cx", "\\x").replace(/[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu, c => {
		const code = c.codePointAt(0).toString(16);
		return code.length <= 2 ? `\\x${code.padStart(2, "0")}` : `\\u${code.padStart(4, "0")}`;
	});
}

const present = value => value !== null && value !== undefined && value !== false;

// Creates an element. `selector` is a tag followed by classes, such as "span.pill.red". The first
// argument may be an object of attributes. The other arguments are children, which may be nested in
// arrays. The function skips null, undefined and false.
export function el(selector, ...children) {
	const [tag, ...classes] = selector.split(".");
	const e = SVG_TAGS.has(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
	if (classes.length > 0)
		e.setAttribute("class", classes.join(" "));
	if (children[0]?.constructor === Object)
		for (const [name, value] of Object.entries(children.shift()))
			if (present(value))
				e.setAttribute(name, value);
	e.append(...children.flat(Infinity).filter(present).map(c => c instanceof Node ? c : printable(String(c))));
	return e;
}

// Makes the children of `parent` equal to `wanted`, and keeps the nodes that can stay. A refresh
// therefore preserves the focus, the selection and the text of an input.
export function patch(parent, wanted) {
	const nodes = wanted.flat(Infinity).filter(present);
	nodes.forEach((next, i) => {
		const old = parent.childNodes[i];
		if (!old) {
			parent.append(next);
		} else if (old.nodeName !== next.nodeName || old.id !== next.id) {
			old.replaceWith(next);
		} else if (old.nodeType === Node.TEXT_NODE) {
			if (old.data !== next.data)
				old.data = next.data;
		} else {
			for (const {name} of [...old.attributes])
				if (!next.hasAttribute(name))
					old.removeAttribute(name);
			for (const {name, value} of next.attributes)
				if (old.getAttribute(name) !== value)
					old.setAttribute(name, value);
			patch(old, [...next.childNodes]);
		}
	});
	while (parent.childNodes.length > nodes.length)
		parent.lastChild.remove();
}

// Runs a patch, which may give the focused link another target, as when a list sorts itself. The focus then follows the
// old target, or ends if that is gone.
export function keepingFocus(root, change) {
	const focused = document.activeElement, href = focused?.matches("a:not(.button)") && root.contains(focused) && focused.getAttribute("href");
	change();
	if (!href || (focused.isConnected && focused.getAttribute("href") === href))
		return;
	focused.blur();
	[...root.querySelectorAll("a")].find(a => a.getAttribute("href") === href)?.focus({preventScroll: true});
}

// ---- links ----

export const url = (view, settings = {}) => {
	const query = String(new URLSearchParams(Object.entries(settings).filter(([, value]) => value)));
	return `#/${view}${query && "?"}${query}`;
};
export const link = (href, text) => el("a", {href}, text);
export const button = (href, text) => el("a.button", {href}, text);

// ---- formats; each shows an unknown value as a dash ----

export const DASH = "\u2013";
const format = fn => value => Number.isFinite(value) ? fn(value) : DASH;
const digits = (n, most) => n.toLocaleString("en", {maximumFractionDigits: most});
const rounded = n => digits(n, n < 10 ? 1 : 0);
const compactFormat = new Intl.NumberFormat("en", {notation: "compact", maximumSignificantDigits: 3});

export const count = format(n => digits(n, 0));
export const rate = format(rounded);
export const percent = format(share => `${rounded(share * 100)} %`);
export const compact = format(n => n < 1000 ? rounded(n) : compactFormat.format(n));

export const bytes = format(n => {
	const step = Math.min(4, Math.floor(Math.log2(Math.max(n, 1)) / 10));
	return `${rounded(n / 1024 ** step)}\u00a0${["B", "KiB", "MiB", "GiB", "TiB"][step]}`;
});

export const bitRate = format(bytesPerSecond => {
	const bits = bytesPerSecond * 8, step = Math.min(3, Math.floor(Math.log10(Math.max(bits, 1)) / 3));
	return `${rounded(bits / 1000 ** step)}\u00a0${["", "k", "M", "G"][step]}bit/s`;
});

export const duration = format(ns => {
	const units = [[172800e9, 86400e9, "d"], [7200e9, 3600e9, "h"], [120e9, 60e9, "min"], [1e9, 1e9, "s"], [1e6, 1e6, "ms"], [0, 1e3, "\u00b5s"]];
	const [, size, name] = units.find(([from]) => Math.abs(ns) >= from);
	return ns === 0 ? "0" : `${rounded(ns / size)} ${name}`;
});

// Formats an age, for which the node reports 0 if there is no message.
export const age = ns => duration(ns || NaN);

export const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;

export const timeOfDay = ms => new Date(ms).toLocaleTimeString("en-GB", {timeZoneName: "short"});
export const dateAndTime = ms => ms ? `${new Date(ms).toLocaleDateString("sv-SE")} ${timeOfDay(ms)}` : DASH;

// ---- small parts ----

const STATE_COLOURS = {
	green: ["ready", "online", "up", "open", "active", "acknowledged", "completed", "ok", "dispatcher", "in sync"],
	blue: ["unacked", "running", "delivered", "full", "replayed", "transferred", "merged"],
	muted: ["idle", "delayed", "put", "enqueued", "waiting"],
	red: ["unhealthy", "down", "no answer", "discarded", "rejected", "parked", "dead-lettering", "offline", "too few copies", "failing",
		"refusing frames", "ejected", "silent", "wrong clock"],
};

// Returns the colour of a state. A state that the table above lacks is a warning.
export const stateColour = state => Object.keys(STATE_COLOURS).find(c => STATE_COLOURS[c].includes(state)) ?? "amber";

// Shows a state as a coloured label.
export const pill = (state, colour = stateColour(state)) => el(`span.pill.${colour}`, state);

// Shows a range within a track. `from` and `to` are fractions of the track.
export function bar(from, to, colour) {
	const width = to > 0 || from > 0 ? Math.max(Math.min(to, 1) - from, 0.01) : 0;
	return el(`svg.bar.${colour}`, {"aria-hidden": true},
		el("rect", {x: `${Math.min(from, 1 - width) * 100}%`, width: `${width * 100}%`, height: "100%"}));
}

// Shows how much of a limit is in use.
export const meter = share => bar(0, share, share >= 0.9 ? "red" : share >= 0.7 ? "amber" : "blue");

// el() escapes each control character, so a text keeps its layout only line by line.
export const multiline = text => el("div.lines", text.split(/\r?\n/).map(line => el("div", line.replaceAll("\t", "    ") || " ")));

export const note = (...text) => el("p.note", text);
export const banner = (colour, ...text) => el(`div.banner.${colour}`, {role: "alert"}, text);
export const card = (title, extras, ...body) => el("section.card", el("div.title", el("h2", title), extras), body);

// Shows figures, each given as [label, value, detail].
export const tiles = list => el("div.tiles", list.map(([label, value, detail]) =>
	el("div.card.tile", el("span", label), el("b", value), el("span", detail))));

// Shows a table, or the text `empty` if there are no rows. A column is [heading, class, cell, sort].
// `cell` maps a row to the cell's content. `sort` is optional, and is {href, direction}. On a narrow screen,
// each row becomes a block whose cells carry their headings, and the cells of the class `minor` are hidden.
export function table(columns, rows, empty) {
	if (rows.length === 0)
		return note(empty);
	const cell = (tag, kind, ...rest) => el(kind ? `${tag}.${kind}` : tag, ...rest);
	return el("div.scroll", el("table",
		el("thead", el("tr", columns.map(([heading, kind, , sort]) =>
			cell("th", kind.startsWith("number") && "number", {scope: "col", "aria-sort": sort?.direction},
				sort ? el("a", {href: sort.href}, heading) : heading)))),
		el("tbody", rows.map(row => el("tr", columns.map(([heading, kind, content]) => cell("td", kind, {"data-heading": heading}, content(row))))))));
}

// ---- charts ----

// The position of the pointer in a chart, as a fraction of the width, or null. All charts follow it.
let cursor = null;

// Tracks the pointer. Returns true if the charts must be drawn again.
export function moveCursor(event) {
	const box = event.target.closest?.(".plot")?.getBoundingClientRect(), before = cursor;
	cursor = box ? Math.min(1, Math.max(0, (event.clientX - box.left) / box.width)) : null;
	return cursor !== before;
}

// Returns a round number that is at least `value` and has a round half.
function ceiling(value) {
	const power = 10 ** Math.floor(Math.log10(value));
	return [1, 2, 4, 6, 8, 10].find(n => n * power >= value * 0.9999) * power;
}

// Returns the paths of one series. A dotted line bridges unknown values, because a gap would look like zero.
function curve(points, key, x, y) {
	const runs = [[]];
	for (const p of points)
		Number.isFinite(p[key]) ? runs.at(-1).push([x(p.ms).toFixed(2), y(p[key]).toFixed(2)]) : runs.push([]);
	const drawn = runs.filter(run => run.length > 0), line = run => `M${run.join("L")}`;
	return [
		el("path.area", {d: drawn.map(run => `${line(run)}V100H${run[0][0]}Z`).join("")}),
		el("path.curve", {d: drawn.map(run => run.length > 1 ? line(run) : `${line(run)}h-.6`).join("")}),
		el("path.curve.unknown", {d: drawn.slice(1).map((run, i) => line([drawn[i].at(-1), run[0]])).join("")}),
	];
}

// Shows series over time. Each point has its time in `ms`, and a value for each series. A series is
// [label, key, colour]. `legend` formats the current values, and `axis` the scale, which reaches at
// least `least`.
export function chart(title, points, series, legend, axis, least = 2) {
	const end = points.at(-1)?.ms ?? Date.now();
	const minutes = [1, 2, 4, 6, 10].find(m => m * 60e3 >= end - (points[0]?.ms ?? end)) ?? 10;
	const x = ms => 100 - (end - ms) / (minutes * 600);
	const shown = points.filter(p => x(p.ms) >= 0);
	const top = ceiling(Math.max(least, ...shown.flatMap(p => series.map(([, key]) => p[key] || 0))));
	const current = cursor === null ? shown.at(-1) : shown.find(p => x(p.ms) >= cursor * 100);
	const before = seconds => seconds % 60 ? `${seconds} s ago` : `${seconds / 60} min ago`;
	return el("section.card.chart",
		el("div.title", el("h2", title), cursor !== null && current && el("span.muted.mono", timeOfDay(current.ms))),
		el("div.legend", series.map(([label, key, colour]) =>
			el(`span.${colour}`, el("i", label, " "), el("b", legend(current?.[key]))))),
		el("svg.plot", {role: "img", "aria-label": title},
			[0, 50, 100].map(y => [
				el("line", {x1: 0, x2: "100%", y1: `${y}%`, y2: `${y}%`}),
				el("text", {x: -8, y: `${y}%`, dy: 4, "text-anchor": "end"}, axis(top * (1 - y / 100)))]),
			[["start", before(minutes * 60)], ["middle", before(minutes * 30)], ["end", "now"]].map(([anchor, text], i) =>
				el("text", {x: `${i * 50}%`, y: "100%", dy: 18, "text-anchor": anchor}, text)),
			el("svg", {viewBox: "0 0 100 100", preserveAspectRatio: "none"}, series.map(([, key, colour]) =>
				el(`g.${colour}`, curve(shown, key, x, value => 100 - value / top * 100))).reverse()),
			cursor !== null && current && el("line.cursor", {x1: `${x(current.ms)}%`, x2: `${x(current.ms)}%`, y1: 0, y2: "100%"})));
}

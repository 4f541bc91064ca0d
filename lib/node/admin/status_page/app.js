// SPDX-License-Identifier: Apache-2.0

// The frame of the status page: the header, the login, and the loop that refreshes the view.
//
// The fragment of the URL selects a view and holds all of its settings, as in #/queues?order=bytes. A view has:
//
//   load(context, settings, visit)  fetches the data, or returns {redirect: URL}; `visit` lasts until the user leaves
//   draw(context, data, settings)   turns the data into elements
//   head(context, settings)         optional: what is shown until the first load has succeeded
//   queueOf(settings)               optional: the view needs a fresh `access`, for this queue
//   tab or parent                   the title of the view's tab, or the view whose tab leads here
//   isList                          the view stays on the screen while it loads with new settings
//   isForOwners                     a user who may not see the cluster may open the view
//
// The context has `access`, an AccessReply, and `cluster`, which is null for such a user.

import {CallError, call, logIn, logOut, user} from "/ui/api.js";
import {Cluster} from "/ui/cluster.js";
import {consumersView} from "/ui/consumers.js";
import {deadLettersView} from "/ui/dead_letters.js";
import {nodesView} from "/ui/nodes.js";
import {overviewView} from "/ui/overview.js";
import {queueView} from "/ui/queue.js";
import {queuesView} from "/ui/queues.js";
import {forgetRates} from "/ui/rates.js";
import {replicasView} from "/ui/replicas.js";
import {taskView} from "/ui/task.js";
import {tasksView} from "/ui/tasks.js";
import {traceView} from "/ui/trace.js";
import {usageView} from "/ui/usage.js";
import {banner, el, keepingFocus, moveCursor, patch, pill, plural, timeOfDay, url} from "/ui/widgets.js";

const REFRESH_MS = 2000;
// What is older than this does not pass for current, as in a tab that has been hidden.
const FRESH_MS = 15000;

const VIEWS = new Map([["", overviewView], ["queues", queuesView], ["tasks", tasksView], ["consumers", consumersView],
	["dead-letters", deadLettersView], ["replicas", replicasView], ["usage", usageView], ["nodes", nodesView],
	["queue", queueView], ["task", taskView], ["trace", traceView]]);

// What the header shows: the latest `context` with its time `loaded_ms`, or the `error` that has ended the latest attempt.
let frame = {};
// The current view and its settings. `shown` is the last load that has succeeded, and `error` that of a later one.
let page;
// The text for the login form, or null while the page needs no login.
let login = null;
// The selector of the control from which the user has submitted a form, until the resulting view is shown.
let submittedFrom = null;
let timer, refreshes = 0;

const isFresh = loaded => Date.now() - loaded.loaded_ms < FRESH_MS;

function health() {
	if (frame.error)
		return pill(frame.error.code === undefined ? "disconnected" : "health unknown", "red");
	if (!frame.context?.cluster || !isFresh(frame))
		return null;
	const states = frame.context.cluster.members.map(m => m.status?.state ?? "unreachable");
	const severe = ["unreachable", "unhealthy"].find(s => states.includes(s)), worst = severe ?? states.find(s => s !== "ready");
	if (!worst)
		return pill(states.length > 1 ? "all nodes ready" : "ready", "green");
	return pill(`${plural(states.filter(s => s === worst).length, "node")} ${worst}`, severe ? "red" : "amber");
}

function tabs() {
	const access = frame.context?.access;
	const isOffered = view => view.tab && (access.sees_cluster ? view !== tasksView || access.may_have_tasks : view.isForOwners);
	return access && [...VIEWS].filter(([, view]) => isOffered(view)).map(([name, view]) =>
		el("a", {href: url(name), "aria-current": (page.view.parent ?? page.name) === name && "page"}, access.sees_cluster ? view.tab : "Your queues"));
}

const header = () => [
	el("a.brand", {href: url("")}, el("img", {src: "/ui/icon.svg", width: 24, height: 24, alt: ""}), "Ringpost"),
	el("nav", login === null && tabs()),
	login === null && el("div.session", el("span", health()), el("span", frame.context?.cluster && `through ${frame.context.cluster.self.label}`),
		user() && el("button", {id: "log-out"}, `Log out ${user()}`)),
];

const loginForm = () => el("form.card.login",
	el("h1", "Log in"),
	el("p.muted", "A user with the role root or ringpost-monitor sees the cluster. Other users see their own queues and tasks."),
	el("label", "User", el("input", {name: "user", autocomplete: "username", required: "", autofocus: ""})),
	el("label", "Password", el("input", {name: "password", type: "password", autocomplete: "current-password"})),
	el("button", "Log in"),
	login && el("p.red", {role: "alert"}, login));

const isStale = () => Boolean(page.shown && (frame.error || page.error || !isFresh(page.shown)));

// The banners share one element, so that a new banner does not displace a focused input.
function content() {
	const {view, shown} = page, error = frame.error ?? page.error;
	const silent = (isStale() || !shown ? !frame.error && frame : shown).context?.cluster?.silent ?? [];
	const banners = [
		(error || isStale()) && banner(error ? "red" : "amber", error?.message, shown && ` The figures below are from ${timeOfDay(shown.loaded_ms)}.`),
		silent.length > 0 && banner("amber", el("b", "The figures are incomplete: "), silent.map(m => m.error).join("; "), "."),
	];
	return [el("div.banners", banners), shown ? view.draw(shown.context, shown.data, shown.settings) : view.head?.(frame.context ?? {}, page.settings) || null];
}

// New settings replace a form, so the same control of the new form gets the focus.
function refocusForm() {
	const control = submittedFrom && document.activeElement === document.body && document.querySelector(submittedFrom);
	if (control) {
		control.focus();
		control.select?.();
	}
	if (page.shown)
		submittedFrom = null;
}

function draw() {
	const main = document.querySelector("main");
	main.classList.toggle("stale", isStale() && login === null);
	patch(document.querySelector("header"), header());
	keepingFocus(main, () => patch(main, login === null ? content() : [loginForm()]));
	refocusForm();
}

// Returns an error for the screen, and asks for a login if that is the remedy.
function noted(error) {
	if (!(error instanceof CallError))
		reportError(error);
	else if (error.needsLogin)
		endSession(user() ? "The session has expired." : "");
	return error;
}

// The views of the cluster do not ask for the user's rights again, until the node refuses something.
async function loadContext({view, settings}) {
	const queue = view.queueOf?.(settings), known = !frame.error && frame.context?.access;
	const access = known?.sees_cluster && queue === undefined ? known : await call("Access", {queue});
	return {access, cluster: access.sees_cluster ? await Cluster.load() : null};
}

async function loadView(current, context) {
	const {view, settings, visit} = current;
	const isCurrent = () => page === current && page.settings === settings;
	current.loading = settings;
	try {
		const data = await view.load(context, settings, visit);
		if (isCurrent() && data?.redirect)
			return redirect(data.redirect);
		if (isCurrent())
			Object.assign(page, {shown: {context, data, settings, loaded_ms: Date.now()}, error: null});
	} catch (error) {
		if (isCurrent())
			current.error = noted(error);
	}
	if (current.loading === settings)
		current.loading = null;
	draw();
}

// Refreshes the header, and then the view. The header does not wait for a view that is slow or fails. A hidden tab makes no calls.
async function refresh() {
	const number = ++refreshes;
	clearTimeout(timer);
	if (login !== null || (document.hidden && page.shown))
		return;
	draw();
	const update = await loadContext(page).then(context => ({context, loaded_ms: Date.now(), error: null}), error => ({error}));
	if (number !== refreshes)
		return;
	timer = setTimeout(refresh, REFRESH_MS);
	frame = {...frame, ...update};
	if (update.error)
		noted(update.error);
	else if (!update.context.access.sees_cluster && !page.view.isForOwners)
		return redirect(url("tasks", {queue: page.settings.name ?? page.settings.queue}));
	else if (page.loading !== page.settings)
		loadView(page, update.context);
	draw();
}

function endSession(reason) {
	logOut();
	forgetRates();
	login = reason;
	refreshes++;
	frame = {};
	page = {name: page.name, view: page.view, settings: page.settings, visit: {}};
}

// Goes to another URL in place of the present one, so that Back does not return here.
function redirect(target) {
	history.replaceState(null, "", target);
	navigate();
}

function navigate() {
	const [, path, query] = location.hash.match(/^#?\/?([^?]*)\??(.*)$/s);
	const name = VIEWS.has(path) ? path : "", view = VIEWS.get(name);
	const settings = Object.fromEntries(new URLSearchParams(query));
	page = {name, view, settings, visit: {}, shown: page?.name === name && view.isList ? page.shown : null};
	document.title = `${view.tab ?? settings.name ?? settings.id ?? "Trace"} \u00b7 Ringpost`;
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
	refreshes++;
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
	if (event.target.dataset.view) {
		const settings = Object.fromEntries([...fields].filter(f => f.name).map(f => [f.name, f.type === "hidden" ? f.value : f.value.trim()]));
		const target = url(event.target.dataset.view, settings);
		const control = event.target.contains(document.activeElement) && document.activeElement;
		submittedFrom = control && `form[data-view=${event.target.dataset.view}] ${control.name ? `[name=${control.name}]` : "button"}`;
		if (target !== location.hash)
			history.pushState(null, "", target);
		navigate();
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

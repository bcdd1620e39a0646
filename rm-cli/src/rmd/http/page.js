// The rmd status page. It polls the server and updates only the elements that have changed.
//
// Names, labels and modes are untrusted input, so they are inserted as text and never as markup.
// This script never sets innerHTML, and the server's content security policy blocks other scripts.
"use strict";

const EVERY_MS = 2000; // minimum delay between polls
const REST = 5; // after two slow polls, wait this multiple of their duration
const PATIENCE_MS = 6000; // request timeout
const HOLDERS_SHOWN = 3; // these limits keep the advice on the first screen
const WAITERS_SHOWN = 5;
const NAME_BYTES_MAX = 255;
const PATH_TYPE = 9; // the ID of the resource type `path`

const $ = (id) => document.getElementById(id);
const detail = $("detail"); // cached, because it leaves the document when its row is removed
const narrow = matchMedia("(max-width: 52rem)");
const state = { chosen: null, shown: null, expanded: false, tapped: null, prefix: "", after: null, paused: false, round: 0, timer: null, asking: new AbortController(), goneSince: null, lastPollMs: 0, afterPoll: null };

// Escapes invisible characters as rmctl does, so that a label cannot reorder or hide other text.
function escapeText(text) {
  const escape = (character) => ({ "\t": "\\t", "\n": "\\n", "\r": "\\r" })[character] ?? `\\u{${character.codePointAt(0).toString(16)}}`;
  return text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, escape);
}

// Sets the text only if it differs, which avoids flicker and preserves the user's selection.
function setText(element, text) {
  const escaped = escapeText(text);
  if (element.textContent !== escaped) element.textContent = escaped;
}

function make(tag, className) {
  const element = document.createElement(tag);
  if (className) element.className = className;
  return element;
}

// Updates the children of `parent` to match `items`, in order. Reuses children with the same key.
function sync(parent, items, keyOf, create, fill) {
  const present = new Map(Array.from(parent.children, (child) => [child.dataset.key, child]));
  const seen = new Map();
  const children = items.map((item, index) => {
    const same = keyOf(item, index);
    const count = seen.get(same) ?? 0;
    seen.set(same, count + 1);

    const key = `${count} ${same}`;
    const child = present.get(key) ?? create(item);
    present.delete(key);
    child.dataset.key = key;
    fill(child, item);
    return child;
  });
  present.forEach((child) => child.remove());

  // An element loses the focus when it moves, so the other children move around it.
  let next = parent.firstElementChild;
  for (const child of children) {
    if (child === next || child.contains(document.activeElement)) next = child.nextElementSibling;
    else parent.insertBefore(child, next);
  }
}

// Runs `update`. If that removes, hides or disables the focused element, focuses its section.
function keepingFocus(update) {
  const focused = document.activeElement;
  const heading = focused.closest("section")?.querySelector("h2[tabindex]");
  update();

  const isUsable = (element) => element?.getClientRects().length > 0 && !element.disabled;
  const target = [focused, heading].find(isUsable);
  if (target !== document.activeElement) target?.focus({ preventScroll: true });
}

function span(ms) {
  if (ms < 1000) return `${ms} ms`;
  const seconds = ms / 1000;
  if (seconds < 60) return `${seconds.toFixed(1)} s`;
  const whole = Math.floor(seconds);
  if (whole < 3600) return `${Math.floor(whole / 60)} min ${whole % 60} s`;
  if (whole < 86400) return `${Math.floor(whole / 3600)} h ${Math.floor(whole / 60) % 60} min`;
  return `${Math.floor(whole / 86400)} d ${Math.floor(whole / 3600) % 24} h`;
}

// Percent-encodes a hexadecimal name for use in a URL.
const encodeHex = (hex) => hex.replace(/../g, "%$&");
const encodeText = (text) => encodeHex(Array.from(new TextEncoder().encode(text), (byte) => byte.toString(16).padStart(2, "0")).join(""));

async function ask(path, signal) {
  const answer = await fetch(path, { cache: "no-store", signal: AbortSignal.any([signal, AbortSignal.timeout(PATIENCE_MS)]) });
  if (answer.status === 404) return null;
  const object = await answer.json();
  if (!answer.ok) throw new Refusal([object.error || `HTTP status ${answer.status}`, object.hint].filter(Boolean).join("; "));
  return object;
}

// An error response from a reachable server.
class Refusal extends Error {}

function showStatus(status, silent = []) {
  document.title = `${escapeText(status.name)}: locks`;
  setText($("server"), status.name);
  const pill = $("standing");
  // An active server has another reason, such as its grace period, which the notice explains.
  const cause = status.standing !== "active" ? `: ${status.standing}` : status.grace_ms > 0 ? ": grace period" : "";
  setText(pill, status.ready ? "ready" : `not ready${cause}`);
  const health = status.lost_members.length > 0 ? "weak" : "good";
  pill.className = `pill ${status.ready ? health : "bad"}`;
  showNotices($("lost"), status.lost_members);
  const reasons = $("reasons");
  reasons.hidden = status.ready;
  sync(reasons, status.reasons, (reason, index) => `${index}`, () => make("li"), setText);
  const counter = (name) => String(status.counters[name] ?? 0);
  const facts = [
    ["Role", status.role],
    ["Sessions", String(status.sessions)],
    ["Resources", String(status.resources)],
    ["Loans", counter("loans")],
    ["Waiting here", counter("waiting")],
    ["Epoch", String(status.epoch)],
    ["Lease", span(status.lease_ms)],
    ["Uptime", span(status.uptime_ms)],
    ["Version", status.software],
  ];
  const create = () => {
    const fact = make("div");
    fact.append(make("dt"), make("dd", "theirs"));
    return fact;
  };
  sync($("overview"), facts, ([name]) => name, create, (fact, [name, value]) => {
    setText(fact.children[0], name);
    setText(fact.children[1], value);
  });
  showMembers(status.cluster, silent);
}

function showMembers(cluster, silent) {
  const create = () => {
    const row = make("tr");
    row.append(make("td", "name"), make("td", "theirs"), make("td"), make("td", "number"));
    return row;
  };
  sync($("members"), cluster.members, (member) => member.name_hex, create, (row, member) => {
    const facts = [member.state === "full" ? "joined" : member.state];
    if (silent.includes(member.name)) facts.push("did not answer");
    if (cluster.missing.includes(member.name)) facts.push("report missing");
    [member.name, member.address, facts.join(", "), String(member.weight)].forEach((text, at) => setText(row.children[at], text));
  });
  const { kind, connected, last_error: error, warnings } = cluster.coordinator;
  const parts = [`Coordinator: ${kind}${connected ? "" : " (unavailable)"}`];
  if (error) parts.push(`last error: ${error}`);
  setText($("coordinator"), parts.concat(warnings).join("; "));
}

const idOf = (resource) => `${resource.type_id}:${resource.name_hex}`;

// Creates the link that selects the resource of `row`.
function makeLink(row) {
  const link = make("a", "name");
  link.addEventListener("click", () => {
    state.tapped = row;
    // The address does not change if the resource is already selected.
    if (row.dataset.id === state.chosen) enterDetails();
  });
  return link;
}

function fillLink(row, resource) {
  const link = row.querySelector("a");
  const id = idOf(resource);
  row.dataset.id = id;
  setText(link, resource.name);
  if (link.getAttribute("href") !== `#${id}`) link.setAttribute("href", `#${id}`);
  const isShown = id === state.shown;
  row.classList.toggle("chosen", isShown);
  if (isShown) link.setAttribute("aria-current", "true");
  else link.removeAttribute("aria-current");
}

// Formats a number of waiting requests, which may be an estimate or a lower bound.
const counted = (count, precision) => `${{ about: "about ", at_least: "at least " }[precision] ?? ""}${count}`;

function showContended({ contended: locks, contended_omitted: omitted }) {
  const create = () => {
    const row = make("tr");
    const name = make("th");
    name.scope = "row";
    name.append(makeLink(row));
    row.append(name, make("td", "theirs"), make("td", "number"), make("td", "number"), make("td", "number"));
    return row;
  };
  sync($("contended"), locks, idOf, create, (row, lock) => {
    fillLink(row, lock);
    const others = lock.holders > 1 ? ` and ${lock.holders - 1} more` : "";
    const held = lock.held_ms === null ? "unknown" : span(lock.held_ms);
    const cells = [(lock.holder ?? "unknown") + others, held, counted(lock.waiting, lock.waiting_precision), span(lock.waited_ms)];
    cells.forEach((text, at) => setText(row.children[at + 1], text));
  });

  $("contended-table").hidden = locks.length === 0;
  $("calm").hidden = locks.length > 0 && omitted === 0;
  const empty = state.prefix ? "No known waiting request matches this prefix." : "No waiting request is known.";
  setText($("calm"), omitted > 0 ? `and ${omitted} more: search by name to see them` : empty);
}

// Shows why locks may be missing from the lists. Both lists have nearly the same doubts.
function showScope(waits, list) {
  const sameForm = (text) => text.replace(/[\d.]+ (?:us|ms|s|min|h|d)\b/g, "");
  const doubts = new Map([...waits.doubts, ...list.doubts].map((text) => [sameForm(text), text]));
  showNotices($("scope"), [...doubts.values()]);
}

const many = (count, one, more) => `${count} ${count === 1 ? one : more}`;

function showResources(list, waits, covering) {
  const create = () => {
    const row = make("li");
    row.append(makeLink(row), make("span", "facts theirs"));
    return row;
  };
  sync($("resources"), list.resources, idOf, create, (row, resource) => {
    const facts = [resource.type, many(resource.debtors, "client", "clients")];
    if (resource.waiting > 0) facts.push(`${resource.waiting} waiting at the server`);
    if (resource.holds > 0) facts.push(`held ${many(resource.holds, "time", "times")} by the server itself`);
    fillLink(row, resource);
    setText(row.children[1], facts.join(", "));
    row.classList.toggle("some", resource.waiting > 0);
  });
  const none = $("none");
  none.hidden = list.resources.length > 0;
  let empty = state.prefix ? "No held, cached or requested resources match this prefix." : "No resources are held, cached or requested.";
  if (covering.length > 0) empty = `A path with this name is covered by the path lock ${covering[0].name}.`;
  if (state.prefix && waits.contended.length > 0) empty = `Requests for this name may be waiting at the path ${waits.contended[0].name}: see the contended locks.`;
  showLinks($("covering"), covering);
  setText(none, list.doubts.length > 0 ? "No resource is known." : empty);
  $("next").disabled = !list.next;
  $("next").dataset.after = list.next || "";
  $("first").disabled = !state.after;
}

// Returns the row of the selected resource, preferably the one through which it was selected.
function chosenRow() {
  const isIt = (row) => row?.isConnected && row.dataset.id === state.chosen;
  return [state.tapped, ...document.querySelectorAll("[data-id]")].find(isIt);
}

// Positions the details panel. On narrow screens, it goes below the selected row or its table.
function place() {
  const below = narrow.matches ? chosenRow()?.closest("li, #contention") : null;
  const to = below ?? $("place");
  if (detail.parentNode !== to) to.append(detail);
}

// Focuses the details, so that screen readers announce them, and brings them into view.
function enterDetails() {
  const reveal = () => narrow.matches && detail.scrollIntoView({ block: "nearest" });
  place();
  $("detail-title").focus({ preventScroll: true });
  reveal();
  // The panel grows when its first data arrives.
  if ($("shown").classList.contains("pending")) state.afterPoll = reveal;
}

// Ends the selection, and returns to the row through which the user entered the details.
function closeDetails() {
  const row = state.tapped?.isConnected ? state.tapped : chosenRow();
  // An assignment to `location.hash` would scroll to the top.
  history.pushState(null, "", location.pathname + location.search);
  choose();
  (row?.querySelector("a") ?? $("contended-title")).focus();
}

// Adds the lease of a disconnected holder to its description.
function withLease(text, { lease_left_ms: left }) {
  return left === null ? text : `${text}; its lease expires within ${span(left)}`;
}

// Draws one bar for each of `rows`, which ends now. The axis is `length` milliseconds long. A row
// without an age has an unknown start. The text of a row has everything that its bar shows.
function showBars(list, rows, length) {
  const create = () => {
    const row = make("li");
    const track = make("span", "track");
    track.setAttribute("aria-hidden", "true");
    track.append(make("span", "bar"));
    row.append(make("span", "who theirs"), make("span", "state theirs"), track);
    return row;
  };
  sync(list, rows, ({ name }) => name, create, (row, { name, text, kind, age }) => {
    row.className = kind;
    setText(row.children[0], name);
    setText(row.children[1], text);
    row.children[2].firstChild.style.width = `${(100 * (age ?? length)) / length}%`;
  });
}

function showTimeline(shown) {
  // Holders respond in any order. Sort them so that rows do not move between polls.
  const isIdle = (holder) => Number(holder.wanted_by.length === 0);
  const named = shown.holders.map((holder, at) => ({ ...holder, ...shown.holder_texts[at] }));
  const sorted = named.sort((one, other) => isIdle(one) - isIdle(other) || Math.sign(Math.trunc((other.held_ms - one.held_ms) / 100)) || one.who.localeCompare(other.who));
  const holders = sorted.slice(0, state.expanded ? undefined : HOLDERS_SHOWN).map((holder) => ({ name: holder.who, text: withLease(holder.state, holder), kind: holder.kind, age: holder.kind === "holds" ? holder.held_ms : null }));
  const waiters = shown.wait_texts.slice(0, state.expanded ? undefined : WAITERS_SHOWN).map((wait, at) => ({ name: wait.who, text: wait.state, kind: "", age: shown.waits[at].waited_ms }));

  const length = Math.max(1, ...[...holders, ...waiters].map(({ age }) => age ?? 0));
  showBars($("holders"), holders, length);
  showBars($("waiters"), waiters, length);
  $("holders").classList.toggle("unsure", shown.state !== "free");
  $("axis").hidden = length === 1;
  [length, length / 2].forEach((ms, at) => setText($("axis").children[at], `${span(Math.round(ms))} ago`));

  const moreHolders = shown.holders.length - holders.length;
  $("more-holders").hidden = moreHolders === 0;
  setText($("more-holders"), `and ${many(moreHolders, "more holder", "more holders")}`);
  const moreWaiters = shown.waiting - waiters.length;
  setText($("more-waiters"), moreWaiters > 0 ? `and ${counted(moreWaiters, shown.waiting_precision)} more` : "");
  setText($("waiters-title"), shown.waiting > 0 ? `Queue of ${counted(shown.waiting, shown.waiting_precision)}, oldest first` : "Queue");

  const expand = $("expand");
  expand.hidden = Math.max(shown.holders.length, shown.paths.length) <= HOLDERS_SHOWN && Math.max(shown.waits.length, shown.standbys.length) <= WAITERS_SHOWN;
  expand.setAttribute("aria-expanded", String(state.expanded));
  setText(expand, state.expanded ? "Show fewer" : "Show more");
}

function showTexts(list, texts) {
  sync(list, texts, (text, index) => `${index}`, () => make("li", "theirs"), setText);
}

function showNotices(list, texts) {
  list.hidden = texts.length === 0;
  showTexts(list, texts);
}

function showStandbys(texts) {
  $("standing-by").hidden = texts.length === 0;
  setText($("standbys-title"), `${many(texts.length, "standby", "standbys")}, oldest first`);
  showTexts($("standbys"), texts.slice(0, state.expanded ? undefined : WAITERS_SHOWN));
}

function showGroup(texts) {
  $("group").hidden = !texts;
  showNotices($("group-problems"), texts?.problems ?? []);
  showTexts($("group-members"), texts?.members ?? []);
}

// Shows the answer of /why, or the request to select a resource if it is null.
function showOne(shown) {
  $("choose").hidden = state.shown !== null;
  $("shown").hidden = state.shown === null;
  $("close").hidden = state.chosen === null;
  $("shown").classList.toggle("pending", !shown);
  if (!shown) return;

  setText($("name"), shown.name);
  // A group and a lock can have the same name.
  const isOnlyGroup = shown.group !== null && shown.type === "";
  const ofLock = [shown.type, shown.permits_text, { free: "no holders or waiters", unknown: "its holders are unknown" }[shown.state]];
  const about = [shown.group && `group of ${shown.group_texts.summary}`, ...(isOnlyGroup ? [] : ofLock)];
  if (shown.caches > 0) about.push(`cached by ${many(shown.caches, "node", "nodes")}`);
  if (shown.omitted > 0 && shown.waiting_precision !== "about") about.push(`${shown.omitted} entries omitted`);
  setText($("about"), about.filter(Boolean).join("; "));

  showGroup(shown.group_texts);
  $("lock").hidden = isOnlyGroup;
  showTimeline(shown);
  showStandbys(shown.standby_texts);
  showTexts($("paths"), shown.path_texts.slice(0, state.expanded ? undefined : HOLDERS_SHOWN));
  Array.from($("paths").children).forEach((item, at) => item.classList.toggle("cycle", shown.paths[at].deadlock));
  showLinks($("elsewhere"), shown.next);

  showNotices($("doubts"), [shown.other_limit_text, ...shown.doubts].filter(Boolean));
  $("help").hidden = shown.advice.length === 0;
  showTexts($("advice"), shown.advice);
}

// Shows a link to each of the resources `names`.
function showLinks(parent, names) {
  parent.hidden = names.length === 0;
  sync(parent, names, idOf, () => make("a", "name"), (link, name) => {
    setText(link, `Go to ${name.name}`);
    link.setAttribute("href", `#${idOf(name)}`);
  });
}

function showFresh() {
  state.goneSince = null;
  $("gone").hidden = true;
  $("main").classList.remove("stale");
  setText($("fresh"), state.paused ? "paused" : `as of ${new Date().toLocaleTimeString()}`);
}

function showGone(error) {
  state.goneSince = state.goneSince || new Date();
  const since = state.goneSince.toLocaleTimeString();
  const gone = $("gone");
  const what = error instanceof Refusal ? `The server has been returning an error (${error.message})` : "The server has been unreachable";
  setText(gone, `${what} since ${since}. The data below may be out of date. Retrying every few seconds.`);
  gone.hidden = false;
  $("main").classList.add("stale");
  setText($("standing"), "unknown");
  $("standing").className = "pill bad";
  setText($("fresh"), "no response");
}

// Returns the contended lock to show if none is selected. It stays the same while it is contended.
function defaultOf(ids) {
  if (narrow.matches) return null;
  return ids.includes(state.shown) ? state.shown : (ids[0] ?? null);
}

// Returns the contended locks and one page of resources that match the search.
async function askLists(signal) {
  const prefix = encodeText(state.prefix);
  if (prefix.length > NAME_BYTES_MAX * "%00".length) {
    const nothing = { contended: [], contended_omitted: 0, resources: [], next: null, silent: [], doubts: [] };
    return [nothing, nothing];
  }

  const askPage = (after) => ask(`resources?of=cluster&limit=100&prefix=${prefix}&after=${encodeURIComponent(after ?? "")}`, signal);
  const [waits, list] = await Promise.all([ask(`waits?limit=1&holders=32&prefix=${prefix}`, signal), askPage(state.after)]);
  if (list.resources.length > 0 || !state.after) return [waits, list];

  // The resources of this page are gone, but earlier ones may remain.
  const first = await askPage(null);
  state.after = null;
  return [waits, first];
}

// Returns the path locks above the searched name that cover it.
async function askCovering(signal) {
  const ignoreRefusal = (error) => (error instanceof Refusal ? null : Promise.reject(error));
  const path = await ask(`why?type=${PATH_TYPE}&name=${encodeText(state.prefix)}`, signal).catch(ignoreRefusal);
  return path?.state === "busy" ? path.next : [];
}

async function poll(signal) {
  const status = await ask("status", signal);
  try {
    const [waits, list] = await askLists(signal);
    const id = state.chosen ?? defaultOf(waits.contended.map(idOf));
    const [type, hex] = id ? id.split(":") : [];
    const one = id ? await ask(`why?type=${type}&name=${encodeHex(hex)}`, signal) : null;
    const covering = state.prefix && list.resources.length === 0 ? await askCovering(signal) : [];
    return { status, waits, list, covering, id, one };
  } catch (error) {
    // The status explains why the server cannot list the locks.
    if (error instanceof Refusal) error.status = status;
    throw error;
  }
}

function show({ status, waits, list, covering, id, one }) {
  state.shown = id;
  showStatus(status, [...waits.silent, ...list.silent]);
  showScope(waits, list);
  showContended(waits);
  showResources(list, waits, covering);
  place();
  showOne(one);
  showFresh();
}

async function refresh() {
  clearTimeout(state.timer);
  state.asking.abort(); // cancel the previous poll
  state.asking = new AbortController();
  const round = ++state.round;
  const began = performance.now();

  let pollMs = 0;
  try {
    const answers = await poll(state.asking.signal);
    if (round !== state.round) return; // a newer poll has started
    keepingFocus(() => show(answers));
    state.afterPoll?.();
    pollMs = performance.now() - began;
  } catch (error) {
    if (round !== state.round) return;
    showGone(error);
    if (error.status) showStatus(error.status);
  }
  state.afterPoll = null;

  // A failed poll or a single slow one does not show that polling is a burden to the server.
  const rest = Math.max(EVERY_MS, REST * Math.min(pollMs, state.lastPollMs));
  state.lastPollMs = pollMs;
  if (!state.paused || state.goneSince) state.timer = setTimeout(refresh, rest);
}

function choose() {
  const match = /^#(\d{1,10}:(?:[0-9a-f]{2}){1,255})$/.exec(location.hash);
  state.chosen = match ? match[1] : null;
  state.shown = state.chosen;
  state.expanded = false;
  state.afterPoll = null;

  showOne(null);
  place();
  setText($("name"), chosenRow()?.querySelector("a").textContent ?? "…");
  setText($("about"), "no data yet");
  refresh();
}

// Shows the page of resources that follows the cursor `after`, from its start.
function turnPage(after) {
  state.after = after;
  state.afterPoll = () => {
    $("locks").focus({ preventScroll: true });
    $("locks").scrollIntoView();
  };
  refresh();
}

$("skip").addEventListener("click", (event) => {
  // The address holds the selection, so the link must not change it.
  event.preventDefault();
  $("contended-title").focus();
});
$("search").addEventListener("submit", (event) => event.preventDefault());
$("prefix").addEventListener("input", (event) => {
  state.prefix = event.target.value;
  state.after = null;
  state.afterPoll = null;
  refresh();
});
$("next").addEventListener("click", (event) => turnPage(event.currentTarget.dataset.after || null));
$("first").addEventListener("click", () => turnPage(null));
$("pause").addEventListener("click", (event) => {
  state.paused = !state.paused;
  event.currentTarget.setAttribute("aria-pressed", String(state.paused));
  setText(event.currentTarget, state.paused ? "Resume" : "Pause");
  refresh();
});
$("expand").addEventListener("click", () => {
  state.expanded = !state.expanded;
  refresh();
});
$("close").addEventListener("click", closeDetails);
detail.addEventListener("keydown", (event) => {
  if (event.key === "Escape") closeDetails();
});
narrow.addEventListener("change", () => keepingFocus(place));
addEventListener("hashchange", () => {
  choose();
  if (state.chosen) enterDetails();
});
choose();

// The rmd status page. It polls the server and updates only the elements that have changed.
//
// Names, labels and modes are untrusted input, so they are inserted as text and never as markup.
// This script never sets innerHTML, and the server's content security policy blocks other scripts.
"use strict";

const EVERY_MS = 2000; // minimum delay between polls
const REST = 5; // after a slow poll, wait this multiple of its duration
const PATIENCE_MS = 6000; // request timeout
const HOLDERS_SHOWN = 3; // these limits keep the advice on the first screen
const WAITERS_SHOWN = 5;

const $ = (id) => document.getElementById(id);
const detail = $("detail"); // cached, because it leaves the document when its row is removed
const narrow = matchMedia("(max-width: 52rem)");
const state = { chosen: null, shown: null, expanded: false, tapped: null, prefix: "", after: null, paused: false, round: 0, timer: null, asking: new AbortController(), goneSince: null };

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
  let place = parent.firstElementChild;
  items.forEach((item, index) => {
    const same = keyOf(item, index);
    const count = seen.get(same) ?? 0;
    seen.set(same, count + 1);
    const key = `${count} ${same}`;
    let child = present.get(key);
    if (child) present.delete(key);
    else {
      child = create(item);
      child.dataset.key = key;
    }
    if (child === place) place = place.nextElementSibling;
    else parent.insertBefore(child, place);
    fill(child, item);
  });
  present.forEach((child) => child.remove());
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
  if (!answer.ok) throw new Refusal(object.error || `HTTP status ${answer.status}`);
  return object;
}

// An error response from a reachable server.
class Refusal extends Error {}

function showStatus(status) {
  document.title = `${escapeText(status.name)}: locks`;
  setText($("server"), status.name);
  const pill = $("standing");
  // An active server has another reason, such as its grace period, which the notice explains.
  const cause = status.standing !== "active" ? `: ${status.standing}` : status.grace_ms > 0 ? ": grace period" : "";
  setText(pill, status.ready ? "ready" : `not ready${cause}`);
  pill.className = status.ready ? "pill good" : "pill bad";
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
  showMembers(status.cluster);
}

function showMembers(cluster) {
  const create = () => {
    const row = make("tr");
    row.append(make("td", "name"), make("td", "theirs"), make("td"), make("td", "number"));
    return row;
  };
  sync($("members"), cluster.members, (member) => member.name_hex, create, (row, member) => {
    const state = cluster.missing.includes(member.name) ? `${member.state}, report missing` : member.state;
    [member.name, member.address, state, String(member.weight)].forEach((text, at) => setText(row.children[at], text));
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
    place();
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
  $("scope").hidden = doubts.size === 0;
  showTexts($("scope"), [...doubts.values()]);
}

const many = (count, one, more) => `${count} ${count === 1 ? one : more}`;

function showResources(list) {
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
  const empty = state.prefix ? "No held, cached or requested resources match this prefix." : "No resources are held, cached or requested.";
  setText(none, list.doubts.length > 0 ? "No resource is known." : empty);
  $("next").disabled = !list.next;
  $("next").dataset.after = list.next || "";
  $("first").disabled = !state.after;
}

// Positions the details panel. On narrow screens, it goes below the selected row or its table.
function place() {
  let to = $("place");
  if (narrow.matches && state.chosen) {
    const isIt = (row) => row && row.isConnected && row.dataset.id === state.chosen;
    const row = [state.tapped, ...document.querySelectorAll("[data-id]")].find(isIt);
    to = row?.closest("li, #contention") ?? to;
  }
  if (detail.parentNode !== to) to.append(detail);
}

// Describes a holder or waiter by its node and, if it has one, its label.
function who(party) {
  const node = party.node || "an unnamed node";
  const via = party.via ? ` (via ${party.via})` : "";
  return (party.label ? `${party.label} on ${node}` : node) + via;
}

// Formats a mode to follow "holds it" or "is waiting": "to write" for a verb, "in EX" for a DLM mode.
function inMode(mode) {
  return `${/^[A-Z]+$/.test(mode) ? "in" : "to"} ${mode}`;
}

// Summarizes a holder's state. Omits the fencing token, which a JavaScript number would round.
function has(holder) {
  const times = holder.guards > 1 ? `, ${holder.guards} guards` : "";
  const left = holder.lease_left_ms === null ? "" : `; its lease expires within ${span(holder.lease_left_ms)}`;
  switch (holder.kind) {
    case "holds": return `holds it ${inMode(holder.mode)}, for ${span(holder.held_ms)}${times}${left}`;
    case "caches": return `has it cached and may be using it${left}`;
    default: return `is unresponsive and may hold it${left}`;
  }
}

function wants(wait) {
  const what = wait.converts ? `to convert to ${wait.mode}` : inMode(wait.mode || "acquire it");
  return `waits ${what}, for ${span(wait.waited_ms)}`;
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
  const sorted = [...shown.holders].sort((one, other) => isIdle(one) - isIdle(other) || Math.sign(Math.trunc((other.held_ms - one.held_ms) / 100)) || who(one).localeCompare(who(other)));
  const holders = sorted.slice(0, state.expanded ? undefined : HOLDERS_SHOWN).map((holder) => ({ name: who(holder), text: has(holder), kind: holder.kind, age: holder.kind === "holds" ? holder.held_ms : null }));
  const waiters = shown.waits.slice(0, state.expanded ? undefined : WAITERS_SHOWN).map((wait) => ({ name: who(wait), text: wants(wait), kind: "", age: wait.waited_ms }));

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
  expand.hidden = Math.max(shown.holders.length, shown.paths.length) <= HOLDERS_SHOWN && shown.waits.length <= WAITERS_SHOWN;
  expand.setAttribute("aria-expanded", String(state.expanded));
  setText(expand, state.expanded ? "Show fewer" : "Show more");
}

function showTexts(list, texts) {
  sync(list, texts, (text, index) => `${index}`, () => make("li", "theirs"), setText);
}

// Shows the answer of /why, or the request to select a resource if it is null.
function showOne(shown) {
  $("choose").hidden = state.shown !== null;
  $("shown").hidden = state.shown === null;
  $("close").hidden = state.chosen === null;
  if (!shown) return;

  setText($("name"), shown.name);
  const about = [shown.type, { free: "no holders or waiters", unknown: "its holders are unknown" }[shown.state]];
  if (shown.caches > 0) about.push(`cached by ${many(shown.caches, "node", "nodes")}`);
  if (shown.omitted > 0 && shown.waiting_precision !== "about") about.push(`${shown.omitted} entries omitted`);
  setText($("about"), about.filter(Boolean).join("; "));

  showTimeline(shown);
  showTexts($("paths"), shown.path_texts.slice(0, state.expanded ? undefined : HOLDERS_SHOWN));
  Array.from($("paths").children).forEach((item, at) => item.classList.toggle("cycle", shown.paths[at].deadlock || shown.paths[at].perhaps));
  showElsewhere(shown.next);

  $("doubts").hidden = shown.doubts.length === 0;
  showTexts($("doubts"), shown.doubts);
  $("help").hidden = shown.advice.length === 0;
  showTexts($("advice"), shown.advice);
}

// Shows links to the resources that block the lock or its holders.
function showElsewhere(names) {
  const elsewhere = $("elsewhere");
  elsewhere.hidden = names.length === 0;
  sync(elsewhere, names, idOf, () => make("a", "name"), (link, name) => {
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

async function refresh() {
  clearTimeout(state.timer);
  state.asking.abort(); // cancel the previous poll
  state.asking = new AbortController();
  const { signal } = state.asking;
  const round = ++state.round;
  const began = performance.now();
  let status;
  try {
    const after = state.after ? `&after=${encodeURIComponent(state.after)}` : "";
    const prefix = encodeText(state.prefix);
    status = await ask("status", signal);
    const [waits, list] = await Promise.all([
      ask(`waits?limit=1&holders=32&prefix=${prefix}`, signal),
      ask(`resources?of=cluster&limit=100&prefix=${prefix}${after}`, signal),
    ]);
    const id = state.chosen ?? defaultOf(waits.contended.map(idOf));
    const [type, hex] = id ? id.split(":") : [];
    const one = id ? await ask(`why?type=${type}&name=${encodeHex(hex)}`, signal) : null;
    if (round !== state.round) return; // a newer poll has started

    state.shown = id;
    showStatus(status);
    showScope(waits, list);
    showContended(waits);
    showResources(list);
    place();
    showOne(one);
    showFresh();
  } catch (error) {
    if (round !== state.round) return;
    showGone(error);
    // The status explains why the server cannot list the locks.
    if (status && error instanceof Refusal) showStatus(status);
  }
  const pause = Math.max(EVERY_MS, REST * (performance.now() - began));
  if (round === state.round && !state.paused) state.timer = setTimeout(refresh, pause);
}

function choose() {
  const match = /^#(\d{1,10}:(?:[0-9a-f]{2}){1,255})$/.exec(location.hash);
  state.chosen = match ? match[1] : null;
  state.shown = state.chosen;
  state.expanded = false;
  showOne(null);
  place();
  if (match) {
    setText($("name"), "…");
    ["about", "more-holders", "more-waiters"].forEach((id) => setText($(id), ""));
    $("holders").classList.add("unsure");
    ["doubts", "paths", "elsewhere", "holders", "waiters", "advice"].forEach((id) => $(id).replaceChildren());
  }
  refresh();
}

$("search").addEventListener("submit", (event) => event.preventDefault());
$("prefix").addEventListener("input", (event) => {
  state.prefix = event.target.value;
  state.after = null;
  refresh();
});
$("next").addEventListener("click", (event) => {
  state.after = event.currentTarget.dataset.after || null;
  refresh();
});
$("first").addEventListener("click", () => {
  state.after = null;
  refresh();
});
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
$("close").addEventListener("click", () => {
  location.hash = "";
});
narrow.addEventListener("change", place);
addEventListener("hashchange", () => {
  // The "Skip to the locks" link does not change the selection.
  if (location.hash === "#locks") return;
  choose();
  // Move the focus so that screen readers announce the details.
  if (state.chosen) $("detail-title").focus();
});
choose();

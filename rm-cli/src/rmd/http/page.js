// The rmd status page. It polls the server and updates only the elements that have changed.
//
// Names, labels and modes are untrusted input, so they are inserted as text and never as markup.
// This script never sets innerHTML, and the server's content security policy blocks other scripts.
"use strict";

const EVERY_MS = 2000; // minimum delay between polls
const REST = 5; // after a slow poll, wait this multiple of its duration
const PATIENCE_MS = 6000; // request timeout

const $ = (id) => document.getElementById(id);
const detail = $("detail"); // cached, because it leaves the document when its row is removed
const narrow = matchMedia("(max-width: 52rem)");
const state = { chosen: null, tapped: null, prefix: "", after: null, paused: false, round: 0, timer: null, asking: new AbortController(), goneSince: null };

// Sets the text only if it differs, which avoids flicker and preserves the user's selection.
function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

function make(tag, className, text) {
  const element = document.createElement(tag);
  if (className) element.className = className;
  if (text !== undefined) element.textContent = text;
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
  document.title = `${status.name}: locks`;
  setText($("server"), status.name);
  const pill = $("standing");
  setText(pill, status.ready ? "ready" : `not ready: ${status.standing}`);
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
    ["Waiting requests", counter("waiting")],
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

// Creates a list row with a link to the resource's details and a summary line.
function makeRow() {
  const row = make("li");
  const link = make("a", "name");
  link.addEventListener("click", () => {
    state.tapped = row;
    place();
  });
  row.append(link, make("span", "facts theirs"));
  return row;
}

function fillRow(row, resource, facts) {
  const [link, about] = row.children;
  const id = idOf(resource);
  row.dataset.id = id;
  setText(link, resource.name);
  if (link.getAttribute("href") !== `#${id}`) link.setAttribute("href", `#${id}`);
  const isChosen = id === state.chosen;
  row.classList.toggle("chosen", isChosen);
  if (isChosen) link.setAttribute("aria-current", "true");
  else link.removeAttribute("aria-current");
  setText(about, facts);
}

function showContended(locks) {
  $("contention").hidden = locks.length === 0;
  sync($("contended"), locks, idOf, makeRow, (row, lock) => {
    fillRow(row, lock, `${lock.held_by ?? "no holder is known"}; ${lock.waiting} waiting`);
  });
}

function showLongest(all) {
  const key = (wait) => `${idOf(wait)} ${wait.node} ${wait.incarnation} ${wait.label} ${wait.mode}`;
  sync($("longest"), all.waits, key, makeRow, (row, wait) => {
    fillRow(row, wait, `${who(wait)} is waiting ${inMode(wait.mode || "acquire it")} (${span(wait.waited_ms)})`);
  });
  const calm = $("calm");
  calm.hidden = all.waits.length > 0 && all.omitted === 0;
  const empty = state.prefix ? "No waiting requests match this prefix." : "No requests are waiting.";
  setText(calm, all.omitted > 0 ? `and ${all.omitted} more` : empty);
}

// Shows which parts of the cluster are missing from the page.
function showScope(silent, cluster) {
  const texts = silent.map((name) => `${name} is unresponsive or denies this server access, so its resources are not shown.`);
  if (cluster.role === "relay") texts.push("This server is a relay and shows only its own subtree. See its upstream server for the rest.");
  const scope = $("scope");
  scope.hidden = texts.length === 0;
  setText(scope, texts.join(" "));
}

const many = (count, one, more) => `${count} ${count === 1 ? one : more}`;

function showResources(list) {
  sync($("resources"), list.resources, idOf, makeRow, (row, resource) => {
    const facts = [resource.type, many(resource.debtors, "client", "clients")];
    if (resource.waiting > 0) facts.push(`${resource.waiting} waiting`);
    if (resource.holds > 0) facts.push(`held ${many(resource.holds, "time", "times")} by the server itself`);
    fillRow(row, resource, facts.join(", "));
    row.classList.toggle("some", resource.waiting > 0);
  });
  const none = $("none");
  none.hidden = list.resources.length > 0;
  setText(none, state.prefix ? "No held, cached or requested resources match this prefix." : "No resources are held, cached or requested.");
  $("next").disabled = !list.next;
  $("next").dataset.after = list.next || "";
  $("first").disabled = !state.after;
}

// Positions the details panel. On narrow screens, it goes below the selected row.
function place() {
  let to = $("place");
  if (narrow.matches && state.chosen) {
    const isIt = (row) => row && row.isConnected && row.dataset.id === state.chosen;
    const rows = [state.tapped, ...document.querySelectorAll(".rows > li")];
    to = rows.find(isIt) || to;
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
    case "holds": return `holds it ${inMode(holder.mode)} (${span(holder.held_ms)}${times})${left}`;
    case "caches": return `has it cached and may be using it${left}`;
    default: return `is unresponsive and may hold it${left}`;
  }
}

const HOLDERS_MAX = 8; // maximum number of blocking holders listed per request

// Lists a request's blockers: the request ahead of it and the holders at the end of the chain.
function reasonsOf(wait, shown) {
  const reasons = [];
  let [last, before] = [wait, 0];
  while (last.behind.length > 0) {
    last = shown.waits[last.behind[0]];
    before += 1;
    if (before === 1) reasons.push(`queued behind ${who(last)}, which is waiting ${inMode(last.mode || "acquire it")}`);
  }
  if (before > 1) reasons.push(`and behind ${many(before - 1, "earlier request", "earlier requests")}`);
  const holders = last.holders.map((place) => shown.holders[place]);
  const which = before > 0 ? "ultimately blocked by" : "blocked by";
  holders.slice(0, HOLDERS_MAX).forEach((holder) => reasons.push(`${which} ${who(holder)}, which ${has(holder)}`));
  if (holders.length > HOLDERS_MAX) reasons.push(`and by ${holders.length - HOLDERS_MAX} more`);
  if (holders.length === 0) reasons.push(`${which} credit in transit`);
  return reasons;
}

function makeParty() {
  const party = make("li");
  party.append(make("strong", "theirs"), make("span", "theirs"), make("ul", "why"));
  return party;
}

function fillParty(party, [name, what, kind, reasons]) {
  const [strong, words, why] = party.children;
  setText(strong, name);
  setText(words, ` ${what}`);
  party.className = kind;
  why.hidden = reasons.length === 0;
  showTexts(why, reasons);
}

function showTexts(list, texts) {
  sync(list, texts, (text, index) => `${index}`, () => make("li", "theirs"), setText);
}

function showOne(shown) {
  const hasOne = state.chosen !== null;
  $("choose").hidden = hasOne;
  $("shown").hidden = !hasOne;
  if (!hasOne || !shown) return;
  setText($("name"), shown.name);
  const about = [shown.type || "no holders or waiters"];
  if (shown.caches > 0) about.push(many(shown.caches, "node has it cached without blocking any request", "nodes have it cached without blocking any request"));
  if (shown.omitted > 0) about.push(`${shown.omitted} more holders or waiters are not shown`);
  setText($("about"), about.join("; "));
  $("doubts").hidden = shown.doubts.length === 0;
  showTexts($("doubts"), shown.doubts);
  setText($("chain"), shown.chain_text || "");
  showTexts($("paths"), shown.path_texts);
  shown.paths.forEach((path, index) => $("paths").children[index].classList.toggle("silent", path.deadlock || path.perhaps));
  showElsewhere(shown.next);
  // A holder that is itself waiting is not the root cause, so show what it is waiting for.
  const links = shown.paths.flatMap((path) => path.links).filter((link) => link.holds === shown.name);
  const ownWaits = (holder) => {
    const own = links.filter((link) => link.node === holder.node && link.incarnation === holder.incarnation && link.label === holder.label);
    const texts = own.map((link) => `is itself waiting for ${link.waits_for} (${span(link.waited_ms)})`);
    return texts.filter((text, index) => texts.indexOf(text) === index);
  };
  const kinds = { holds: "", caches: "cached", silent: "silent" };
  const holders = shown.holders.map((holder) => [who(holder), has(holder), kinds[holder.kind], ownWaits(holder)]);
  // Holders respond in any order. Sort them so that rows do not move between polls.
  holders.sort(([one], [other]) => (one < other ? -1 : one > other ? 1 : 0));
  $("holders").classList.toggle("unsure", shown.doubts.length > 0 || shown.omitted > 0);
  sync($("holders"), holders, ([name, , kind]) => `${kind} ${name}`, makeParty, fillParty);
  const waiters = shown.waits.map((wait) => {
    const what = wait.converts ? `is waiting to convert to ${wait.mode}` : `is waiting ${inMode(wait.mode || "acquire it")}`;
    return [who(wait), `${what} (${span(wait.waited_ms)})`, "", reasonsOf(wait, shown)];
  });
  sync($("waiters"), waiters, ([name]) => name, makeParty, fillParty);
  $("help").hidden = shown.advice.length === 0;
  showTexts($("advice"), shown.advice);
}

// Shows links to the resources that the holders are waiting for.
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
    const [type, hex] = state.chosen ? state.chosen.split(":") : [];
    const prefix = encodeText(state.prefix);
    status = await ask("status", signal);
    const [longest, list, one] = await Promise.all([
      ask(`waits?holders=32&prefix=${prefix}`, signal),
      ask(`resources?of=cluster&limit=100&prefix=${prefix}${after}`, signal),
      state.chosen ? ask(`why?type=${type}&name=${encodeHex(hex)}`, signal) : null,
    ]);
    if (round !== state.round) return; // a newer poll has started
    showStatus(status);
    showScope(list.silent, status.cluster);
    showContended(longest.contended);
    showLongest(longest);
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
  place();
  if (match) {
    setText($("name"), "…");
    ["about", "chain"].forEach((id) => setText($(id), ""));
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

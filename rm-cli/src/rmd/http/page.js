// The page of rmd: asks the server again and again, and changes on the page only what has changed.
//
// Names, labels and modes are what strangers chose. They only ever become text, never markup: nothing here sets innerHTML,
// and the server forbids every script but this one.
"use strict";

const EVERY_MS = 2000; // how often the server is asked
const REST = 5; // where answers take long: so many times as long is it left alone
const PATIENCE_MS = 6000; // an answer that takes longer is none

const $ = (id) => document.getElementById(id);
const detail = $("detail"); // it moves, and is in the page no more while its row is taken out
const narrow = matchMedia("(max-width: 52rem)");
const state = { chosen: null, tapped: null, prefix: "", after: null, paused: false, round: 0, timer: null, asking: new AbortController(), goneSince: null };

// Text and attributes are touched only where they differ: so nothing flickers, and what is selected stays so.
function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

function make(tag, className, text) {
  const element = document.createElement(tag);
  if (className) element.className = className;
  if (text !== undefined) element.textContent = text;
  return element;
}

// Makes the children of `parent` those for `items`, in their order; what is there for a key is kept and filled anew.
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

// The bytes of a name, from hexadecimal to what stands in an address.
const encodeHex = (hex) => hex.replace(/../g, "%$&");
const encodeText = (text) => encodeHex(Array.from(new TextEncoder().encode(text), (byte) => byte.toString(16).padStart(2, "0")).join(""));

async function ask(path, signal) {
  const answer = await fetch(path, { cache: "no-store", signal: AbortSignal.any([signal, AbortSignal.timeout(PATIENCE_MS)]) });
  if (answer.status === 404) return null;
  const object = await answer.json();
  if (!answer.ok) throw new Refusal(object.error || `the server says ${answer.status}`);
  return object;
}

// The server is there, and says no.
class Refusal extends Error {}

function showStatus(status) {
  document.title = `${status.name}: locks`;
  setText($("server"), status.name);
  const pill = $("standing");
  setText(pill, status.ready ? "lends" : `not ready: ${status.standing}`);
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
    ["Up for", span(status.uptime_ms)],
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
    const state = cluster.missing.includes(member.name) ? `${member.state}, its report is missing` : member.state;
    [member.name, member.address, state, String(member.weight)].forEach((text, at) => setText(row.children[at], text));
  });
  const { kind, connected, last_error: error, warnings } = cluster.coordinator;
  const parts = [`Coordinator: ${kind}${connected ? "" : ", which cannot be used now"}`];
  if (error) parts.push(`last error: ${error}`);
  setText($("coordinator"), parts.concat(warnings).join("; "));
}

const idOf = (resource) => `${resource.type_id}:${resource.name_hex}`;

// A row of a list of names: the name, which leads to its details, and a line about it.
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

function showLongest(all) {
  const key = (wait) => `${idOf(wait)} ${wait.node} ${wait.label} ${wait.mode}`;
  sync($("longest"), all.waits, key, makeRow, (row, wait) => {
    fillRow(row, wait, `${who(wait)} waits ${inMode(wait.mode || "have it")}, for ${span(wait.waited_ms)}`);
  });
  const calm = $("calm");
  calm.hidden = all.waits.length > 0 && all.omitted === 0;
  const nobody = state.prefix ? "Nobody waits for a name that starts so." : "Nobody waits.";
  setText(calm, all.omitted > 0 ? `and ${all.omitted} more` : nobody);
}

// What of the cluster is missing here.
function showScope(silent, cluster) {
  const texts = silent.map((name) => `${name} does not answer this server, or may not tell it: what it lends is missing here.`);
  if (cluster.role === "relay") texts.push("This server is in the middle of a tree: it shows what is below it. The server from which it borrows knows the rest.");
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
  setText(none, state.prefix ? "Nothing that starts so is held, cached or waited for." : "Nothing is held, cached or waited for.");
  $("next").disabled = !list.next;
  $("next").dataset.after = list.next || "";
  $("first").disabled = !state.after;
}

// Where there is no room beside the lists, the details stand below the row that was tapped.
function place() {
  let to = $("place");
  if (narrow.matches && state.chosen) {
    const isIt = (row) => row && row.isConnected && row.dataset.id === state.chosen;
    const rows = [state.tapped, ...document.querySelectorAll(".rows > li")];
    to = rows.find(isIt) || to;
  }
  if (detail.parentNode !== to) to.append(detail);
}

// A party, by its label where it has one.
function who(party) {
  const node = party.node || "a node without a name";
  const via = party.via ? ` (by way of ${party.via})` : "";
  return (party.label ? `${party.label} on ${node}` : node) + via;
}

// A mode behind "holds it" or "waits": a verb, or one of the six modes by its letters.
function inMode(mode) {
  return `${/^[A-Z]+$/.test(mode) ? "in" : "to"} ${mode}`;
}

// What a holder does, in a few words. Its token is larger than numbers are exact here.
function has(holder) {
  const times = holder.guards > 1 ? `, ${holder.guards} times` : "";
  const left = holder.lease_left_ms === null ? "" : `; its lease ends in ${span(holder.lease_left_ms)} at most`;
  switch (holder.kind) {
    case "holds": return `holds it ${inMode(holder.mode)}, for ${span(holder.held_ms)}${times}${left}`;
    case "caches": return `has it cached, and may use it${left}`;
    default: return `may hold it, and does not answer${left}`;
  }
}

const HOLDERS_MAX = 8; // so many are named of those that a request waits for

// Whom a request waits for: the one before it, and the holders at the end of the chain.
function reasonsOf(wait, shown) {
  const reasons = [];
  let [last, before] = [wait, 0];
  while (last.behind.length > 0) {
    last = shown.waits[last.behind[0]];
    before += 1;
    if (before === 1) reasons.push(`behind ${who(last)}, which asked before, to ${last.mode || "have it"}`);
  }
  if (before > 1) reasons.push(`and behind ${before - 1} more before that`);
  const holders = last.holders.map((place) => shown.holders[place]);
  const which = before > 0 ? "which waits for" : "for";
  holders.slice(0, HOLDERS_MAX).forEach((holder) => reasons.push(`${which} ${who(holder)}, which ${has(holder)}`));
  if (holders.length > HOLDERS_MAX) reasons.push(`and for ${holders.length - HOLDERS_MAX} more`);
  if (holders.length === 0) reasons.push(`${which} credit that is on its way`);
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
  const about = [shown.type || "nobody holds it, nobody waits"];
  if (shown.caches > 0) about.push(many(shown.caches, "node has it cached and is in nobody's way", "nodes have it cached and are in nobody's way"));
  if (shown.omitted > 0) about.push(`${shown.omitted} more parties are not shown`);
  setText($("about"), about.join("; "));
  $("doubts").hidden = shown.doubts.length === 0;
  showTexts($("doubts"), shown.doubts);
  setText($("chain"), shown.chain_text || "");
  showTexts($("paths"), shown.path_texts);
  shown.paths.forEach((path, index) => $("paths").children[index].classList.toggle("silent", path.deadlock || path.perhaps));
  showElsewhere(shown.next);
  // A holder that waits itself is not the one to blame.
  const links = shown.paths.flatMap((path) => path.links).filter((link) => link.holds === shown.name);
  const ownWaits = (holder) => {
    const own = links.filter((link) => link.node === holder.node && link.label === holder.label);
    const texts = own.map((link) => `itself waits for ${link.waits_for}, for ${span(link.waited_ms)}`);
    return texts.filter((text, index) => texts.indexOf(text) === index);
  };
  const kinds = { holds: "", caches: "cached", silent: "silent" };
  const holders = shown.holders.map((holder) => [who(holder), has(holder), kinds[holder.kind], ownWaits(holder)]);
  // They answer in any order; here each keeps its place.
  holders.sort(([one], [other]) => (one < other ? -1 : one > other ? 1 : 0));
  $("holders").classList.toggle("unsure", shown.doubts.length > 0 || shown.omitted > 0);
  sync($("holders"), holders, ([name, , kind]) => `${kind} ${name}`, makeParty, fillParty);
  const waiters = shown.waits.map((wait) => {
    const what = wait.converts ? `waits to go over to ${wait.mode}` : `waits ${inMode(wait.mode || "have it")}`;
    return [who(wait), `${what}, for ${span(wait.waited_ms)}`, "", reasonsOf(wait, shown)];
  });
  sync($("waiters"), waiters, ([name]) => name, makeParty, fillParty);
  $("help").hidden = shown.advice.length === 0;
  showTexts($("advice"), shown.advice);
}

// The names for which holders wait, to go on there.
function showElsewhere(names) {
  const elsewhere = $("elsewhere");
  elsewhere.hidden = names.length === 0;
  sync(elsewhere, names, idOf, () => make("a", "name"), (link, name) => {
    setText(link, `Go on to ${name.name}`);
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
  const what = error instanceof Refusal ? `The server refuses to answer (${error.message})` : "The server cannot be reached";
  setText(gone, `${what} since ${since}. What is shown below is from before. It is asked again every few seconds.`);
  gone.hidden = false;
  $("main").classList.add("stale");
  setText($("standing"), "unknown");
  $("standing").className = "pill bad";
  setText($("fresh"), "no answer");
}

async function refresh() {
  clearTimeout(state.timer);
  state.asking.abort(); // what was asked before is of no interest any more
  state.asking = new AbortController();
  const { signal } = state.asking;
  const round = ++state.round;
  const began = performance.now();
  try {
    const after = state.after ? `&after=${encodeURIComponent(state.after)}` : "";
    const [type, hex] = state.chosen ? state.chosen.split(":") : [];
    const prefix = encodeText(state.prefix);
    const [status, longest, list, one] = await Promise.all([
      ask("status", signal),
      ask(`waits?prefix=${prefix}`, signal),
      ask(`resources?of=cluster&limit=100&prefix=${prefix}${after}`, signal),
      state.chosen ? ask(`why?type=${type}&name=${encodeHex(hex)}`, signal) : null,
    ]);
    if (round !== state.round) return; // somebody has asked for something else since
    showStatus(status);
    showScope(list.silent, status.cluster);
    showLongest(longest);
    showResources(list);
    place();
    showOne(one);
    showFresh();
  } catch (error) {
    if (round === state.round) showGone(error);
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
  setText(event.currentTarget, state.paused ? "Go on" : "Pause");
  refresh();
});
$("close").addEventListener("click", () => {
  location.hash = "";
});
narrow.addEventListener("change", place);
addEventListener("hashchange", () => {
  // The link to skip to the locks is no choice.
  if (location.hash === "#locks") return;
  choose();
  // Whoever listens wants to hear it.
  if (state.chosen) $("detail-title").focus();
});
choose();

// Generated from rmlock.mjs by clients/node/generate. Do not edit.
"use strict";

// Takes distributed locks through the HTTP API of the host's rm agent. rmlock.d.mts documents the
// API. This file has no dependencies, so you can also copy it. It needs Node.js 18 or later.

const { randomUUID } = require("node:crypto");
const { openSync, readSync, statSync } = require("node:fs");
const http = require("node:http");
const { basename } = require("node:path");

const DEFAULT_ADDRESS = "127.0.0.1:7690";
// The delay before the first retry, and before the first renewal. A brief hold needs no renewal.
const PAUSE_MS = 50;
// The time in which a working agent decides a try request.
const DECISION_MS = 3000;
// How long a call that has reached its limit waits for each of its last answers.
const GRACE_MS = 200;
// The least time that a request gets for an immediate answer.
const ANSWER_MS = 1000;
// The time in which a working agent answers a follower.
const FOLLOW_MS = 30_000;
// The longest time between two checks of a deadline. Timers stop while the machine is suspended.
const CHECK_MS = 1000;
// The resolution of /proc/uptime.
const BOOT_CLOCK_TICK_MS = 10;
// The most renewals that are retried concurrently once the agent answers again.
const RETRIES_MAX = 64;
// The longest path of a Unix socket, in bytes.
const SOCKET_PATH_MAX = 107;
// Names this process, in the form that `rmctl why` knows.
const DEFAULT_LABEL = `${basename(process.argv[1] ?? "node")} (pid ${process.pid})`;

const OPTION_TYPES = {
  type: "string",
  mode: "string",
  label: "string",
  leaseMs: "number",
  timeoutMs: "number",
  maxHoldMs: "number",
  releaseOnExit: "boolean",
  standby: "boolean",
  signal: "AbortSignal",
};

// Each hold keeps one connection busy.
const connections = new http.Agent({ keepAlive: true, maxFreeSockets: 1024 });
// New requests queue for these connections, because a larger burst would delay the renewals.
const starts = new http.Agent({ keepAlive: true, maxSockets: 256 });

class LockError extends Error {
  constructor(code, message, status) {
    super(message);
    this.name = "LockError";
    this.code = code;
    this.status = status;
    this.retryable = code !== "refused" || status === 429 || status === 503;
  }
}

class Client {
  #agent;

  constructor(options = {}) {
    checkOptions(options, { address: "string" });
    this.#agent = parseAddress(options.address || process.env.RM_LOCK_API || DEFAULT_ADDRESS);
  }

  async acquire(target, options = {}) {
    const fields = parseTarget(target);
    checkOptions(options, OPTION_TYPES);
    return new LockRequest(this.#agent, fields, options).acquire({ isBackground: true });
  }

  async withLock(target, ...rest) {
    const [work, options] = rest.reverse();
    if (typeof work !== "function") throw new TypeError("the last argument must be a function");
    const hold = await this.acquire(target, options);

    let result;
    try {
      result = await work(hold);
    } catch (error) {
      await hold.release().catch(() => {});
      throw error;
    }
    await hold.release();
    return result;
  }

  async writer(name, options = {}) {
    checkName(name);
    checkOptions(options, { signal: "AbortSignal" });
    return this.#writerAfter(name, "", options.signal);
  }

  async *follow(name, options = {}) {
    checkName(name);
    checkOptions(options, { signal: "AbortSignal" });
    for (let known = "", failures = 0; ; ) {
      let writer;
      try {
        writer = await this.#writerAfter(name, known, options.signal);
      } catch (error) {
        if (options.signal?.aborted || !error.retryable) throw error;
        await sleep(backoff(++failures, Infinity), options);
        continue;
      }

      const current = String(writer?.fence ?? "none");
      if (current !== known) yield writer;
      [known, failures] = [current, 0];
    }
  }

  async #writerAfter(name, known, signal) {
    const path = `/v1/writer?name=${encodeURIComponent(name)}&known=${known}`;
    const { writer } = await call(this.#agent, "GET", path, undefined, FOLLOW_MS, { signal });
    return writer && { ...writer, fence: BigInt(writer.fence) };
  }
}

async function acquire(agent, name, options = {}) {
  if (!/^(http:\/\/|unix:)/.test(agent)) {
    throw new TypeError(`the agent ${agent} is not an http:// URL or unix:PATH`);
  }
  const request = new LockRequest(parseAddress(agent), { name }, options);
  request.requireFirstAnswer();
  return request.acquire({ isBackground: false });
}

/** A wait for one hold. It takes a new ID if the agent has forgotten the previous one. */
class LockRequest {
  #agent;
  #fields;
  #signal;
  #leaseMs;
  #timeoutMs;
  #maxHoldMs;
  /** The end of the wait. */
  #end;
  /** The time at which to give up if the agent does not answer. */
  #silentUntil;

  /** `target` has the fields that name the locks. */
  constructor(agent, target, options) {
    const { type, mode, label, leaseMs, timeoutMs, maxHoldMs, releaseOnExit, signal } = options;
    this.#maxHoldMs = maxHoldMs ?? Infinity;
    if (!(this.#maxHoldMs > 0)) throw new TypeError("the option maxHoldMs must be positive");

    this.#agent = agent;
    this.#signal = signal;
    this.#leaseMs = Math.ceil(clamp(leaseMs || 10_000, 1000, 3_600_000));
    this.#timeoutMs = (timeoutMs ?? Infinity) < 2 ** 53 ? Math.max(timeoutMs, 0) : Infinity;
    this.#end = this.#silentUntil = now() + (this.#timeoutMs || DECISION_MS);
    this.#fields = { ...target, type, mode, label: label ?? DEFAULT_LABEL, lease_ms: this.#leaseMs };
    if (releaseOnExit) this.#fields.release_on_exit = true;
    if (options.standby) this.#fields.standby = true;
  }

  /** Makes a request without a timeout fail if the agent gives no first answer within the lease. */
  requireFirstAnswer() {
    if (this.#timeoutMs === Infinity) this.#silentUntil = now() + this.#leaseMs;
  }

  async acquire(renewalOptions) {
    for (let attempts = 1; ; attempts++) {
      this.#signal?.throwIfAborted();
      const path = `/v1/holds/${randomUUID()}`;
      try {
        const grant = await this.#wait(path);
        const terms = { locks: this.#fields.locks, maxHoldMs: this.#maxHoldMs };
        return new Hold(this.#agent, path, grant, terms, renewalOptions);
      } catch (error) {
        // A stopping agent refuses the request, and a killed agent forgets it.
        const left = this.#end - now();
        const mayPass = error?.status === 503 && this.#timeoutMs > 0 && left > 0;
        if (!mayPass && error?.code !== "lost") throw error;
        await sleep(backoff(attempts, left), { signal: this.#signal });
      }
    }
  }

  /** Requests the lock under one ID, and withdraws the request unless the agent has ended it. */
  async #wait(path) {
    try {
      return await this.#renewUntilDecided(path);
    } catch (error) {
      if (!(error instanceof LockError && error.status)) await this.#withdraw(path, error);
      throw error;
    }
  }

  /**
   * The agent has GRACE_MS after the end of the wait to send its decision. It then has as long again
   * for an immediate answer, which distinguishes a busy lock from a stalled agent.
   */
  async #renewUntilDecided(path) {
    if (this.#timeoutMs !== Infinity) {
      this.#fields.timeout_ms = Math.ceil(clamp(this.#end - now(), 0, this.#timeoutMs));
    }
    const options = { signal: this.#signal };
    let [method, target, body] = ["PUT", path, this.#fields];
    const decideBy = this.#end + GRACE_MS;
    const giveUpAt = decideBy + GRACE_MS;

    for (let failures = 0; ; ) {
      const limit = body.known
        ? clamp(decideBy - now(), 1, this.#leaseMs / 2)
        : clamp(giveUpAt - now(), 1, Math.max(this.#leaseMs / 2, ANSWER_MS));
      try {
        const answer = await call(this.#agent, method, target, body, limit, options);
        if (now() < answer.deadline) return answer;
        if (now() > decideBy) throw new LockError("busy", "the lock is busy");
        [method, target, body] = ["POST", `${path}/renew`, { known: "waiting" }];
        [failures, this.#silentUntil] = [0, this.#end];
      } catch (error) {
        if (error?.code !== "network" || now() > giveUpAt) throw error;
        // One failure may be due to an old connection.
        if (++failures > 1 && now() > this.#silentUntil) throw error;

        if (method === "POST") body = {};
        const time = Math.min(this.#end - now(), this.#leaseMs);
        await sleep(backoff(failures, time), options);
      }
    }
  }

  /**
   * Ends a request in the background, including a grant that came late. Waits briefly unless the
   * agent is known to be unresponsive, because the process may exit next.
   */
  async #withdraw(path, cause) {
    const deadline = now() + this.#leaseMs;
    const removed = remove(this.#agent, path, deadline, { isBackground: true }).catch(() => {});
    if (cause?.code === "network") return;

    await new Promise((resolve) => {
      const timer = setTimeout(resolve, GRACE_MS);
      removed.then(() => resolve(clearTimeout(timer)));
    });
  }
}

/** A held lock. It is renewed until you call `release`, unless the event loop is blocked. */
class Hold {
  #agent;
  #path;
  #deadline;
  #options;
  /** The end of `maxHoldMs`. */
  #heldUntil;
  /** The tokens of the grant, which each renewal must repeat. */
  #tokens;
  #controller = new AbortController();
  /** The loss, or null after the release. It is undefined until then. */
  #loss;
  #expiry;
  #renewal;
  #release;

  /** With `options.isBackground`, the renewals do not keep the process alive. */
  constructor(agent, path, grant, { locks, maxHoldMs }, options) {
    [this.#agent, this.#path, this.#options] = [agent, path, options];
    this.#deadline = grant.deadline;
    this.#heldUntil = now() + maxHoldMs;

    this.#tokens = String(grant.fence ?? grant.fences);
    if (locks) this.fences = new Map(locks.map(({ name }, at) => [name, BigInt(grant.fences[at])]));
    else this.fence = BigInt(grant.fence);
    if (grant.path_fences) {
      this.pathFences = grant.path_fences.map(({ path, token, is_ancestor: isAncestor }) => {
        return { path, token: BigInt(token), isAncestor };
      });
    }

    // No timer can run between synchronous work and the check that follows it.
    const signal = (this.signal = this.#controller.signal);
    for (const key of ["aborted", "reason", "throwIfAborted"]) {
      const get = () => {
        this.validFor();
        return Reflect.get(Object.getPrototypeOf(signal), key, signal);
      };
      Object.defineProperty(signal, key, { get, configurable: true });
    }

    this.#expire();
    this.#renewal = setTimeout(() => this.#renew(), PAUSE_MS);
    if (options.isBackground) this.#renewal.unref();
  }

  validFor() {
    if (this.#loss !== undefined) return 0;
    const left = Math.min(this.#deadline, this.#heldUntil) - now();
    if (left > 0) return left;

    const isOverdue = this.#heldUntil <= this.#deadline;
    const why = isOverdue ? "was held for longer than maxHoldMs" : "was not renewed in time";
    this.#finish(new LockError("lost", `the lock ${why}`));
    return 0;
  }

  release() {
    return (this.#release ??= this.#end());
  }

  [Symbol.asyncDispose ?? Symbol.for("Symbol.asyncDispose")]() {
    return this.release();
  }

  async #end() {
    this.validFor();
    this.#finish(null);
    clearTimeout(this.#expiry);
    clearTimeout(this.#renewal);

    const failure = await remove(this.#agent, this.#path, this.#deadline).catch((error) => error);
    if (this.#loss ?? failure) throw this.#loss ?? failure;
  }

  #finish(loss) {
    if (this.#loss !== undefined) return;
    this.#loss = loss;
    this.#controller.abort(loss ?? undefined);
  }

  #expire() {
    const delay = Math.min(this.validFor(), CHECK_MS);
    if (delay > 0) this.#expiry = setTimeout(() => this.#expire(), delay).unref();
  }

  async #renew() {
    const path = `${this.#path}/renew`;
    const retries = Retries.of(this.#agent, this.#options);
    for (let isRetry = false; this.validFor() > 0; ) {
      try {
        // After a failure, the agent must answer immediately.
        const body = isRetry ? {} : { known: "held" };
        const limit = (this.#deadline - now()) * 0.75;
        const answer = await call(this.#agent, "POST", path, body, limit, this.#options);
        const tokens = String(answer.fence ?? answer.fences);
        if (tokens !== this.#tokens) throw new Error("the token has changed");
        if (this.validFor() > 0) this.#deadline = Math.max(this.#deadline, answer.deadline);
        if (isRetry) retries.leave(this, RETRIES_MAX);
        isRetry = false;
      } catch (error) {
        if (error.code === "network") {
          await sleep(backoff(isRetry ? 2 : 1, this.validFor()), this.#options);
          await retries.waitForTurn(this, this.#deadline);
          isRetry = true;
        } else {
          this.#finish(new LockError("lost", error.message, error.status));
        }
      }
    }
    retries.leave(this, 1);
  }
}

/**
 * The holds whose renewal has failed, which take turns in order of deadline. After a failure, only
 * one hold at a time probes the agent. Its turn includes the pause before its next attempt.
 */
class Retries {
  static #all = new Map();
  #waiting = [];
  #running = new Set();

  /** Background holds have their own queue, because their probe does not keep the process alive. */
  static of(agent, { isBackground }) {
    const key = JSON.stringify([agent, isBackground]);
    if (!this.#all.has(key)) this.#all.set(key, new Retries());
    return this.#all.get(key);
  }

  waitForTurn(hold, deadline) {
    return new Promise((start) => {
      const place = this.#waiting.findLastIndex((other) => other.deadline <= deadline) + 1;
      this.#waiting.splice(place, 0, { hold, deadline, start });
      this.leave(hold, 1);
    });
  }

  /** Ends the turn of `hold`, if it has one, and starts turns until `limit` are running. */
  leave(hold, limit) {
    this.#running.delete(hold);
    for (const next of this.#waiting.splice(0, limit - this.#running.size)) {
      this.#running.add(next.hold);
      next.start();
    }
  }
}

/** Sends DELETE at least once, and repeats it until the agent answers or until `deadline`. */
async function remove(agent, path, deadline, options) {
  for (let failures = 1; ; failures++) {
    try {
      const limit = Math.max((deadline - now()) / 2, ANSWER_MS);
      await call(agent, "DELETE", path, undefined, limit, options);
      return;
    } catch (error) {
      const left = deadline - now();
      if (error.code !== "network" || left <= 0) throw error;
      await sleep(backoff(failures, left), options);
    }
  }
}

function call(agent, method, path, body, limit, { signal, isBackground } = {}) {
  const text = JSON.stringify(body) ?? "";
  const headers = { "Content-Type": "application/json", "Content-Length": Buffer.byteLength(text) };
  const pool = method === "PUT" ? starts : connections;
  // Other requests have their own retry loops.
  let mayRepeat = method === "GET";
  let sent;

  return abortable(signal, (resolve, reject) => {
    const request = http.request({ ...agent, method, path, headers, agent: pool });
    const timer = setTimeout(() => fail(new Error("timed out")), limit).unref();
    const close = () => {
      mayRepeat = false;
      clearTimeout(timer);
      request.destroy();
    };
    const fail = (error) => {
      close();
      reject(new LockError("network", `no answer from the agent: ${error.message || error.code}`));
    };

    // The agent may close an idle connection just as this request reuses it.
    request.on("error", (error) => {
      if (!mayRepeat || !request.reusedSocket) return fail(error);
      close();
      resolve(call(agent, method, path, body, limit, { signal, isBackground }));
    });

    request.once("socket", (socket) => {
      sent = now(); // The validity counts from before the request is written.
      if (isBackground) socket.unref();
    });
    request.once("response", (response) => {
      mayRepeat = false;
      let received = "";
      response.setEncoding("utf8").on("data", (chunk) => (received += chunk));
      response.on("error", fail).once("end", () => {
        clearTimeout(timer);
        const answer = decode(response.statusCode, received, sent);
        (answer instanceof LockError ? reject : resolve)(answer);
      });
    });
    request.end(text);
    return close;
  });
}

/** Returns the answer with its deadline, or the error that the response stands for. */
function decode(status, text, sent) {
  let answer;
  try {
    answer = JSON.parse(text) ?? {};
  } catch {
    answer = {};
  }
  if (status === 204 || (status === 200 && (answer.state || answer.writer !== undefined))) {
    return { ...answer, deadline: sent + (answer.valid_ms ?? 0) };
  }

  const message = answer.reason ?? (answer.error && `${answer.error} (${answer.hint})`);
  const code = (message && { 409: "busy", 410: "lost" }[status]) || "refused";
  return new LockError(code, message ?? "the response is not from the lock API", status);
}

/** The operations that each signal aborts. One listener serves them all, without a warning. */
const operations = new WeakMap();

/** Like `new Promise(start)`. If `signal` is aborted first, calls the function that `start` returns. */
function abortable(signal, start) {
  if (!signal) return new Promise(start);
  signal.throwIfAborted();
  if (!operations.has(signal)) {
    operations.set(signal, new Set());
    signal.addEventListener("abort", () => operations.get(signal).forEach((abort) => abort()));
  }

  let abort;
  const settled = new Promise((resolve, reject) => {
    const cancel = start(resolve, reject);
    abort = () => {
      reject(signal.reason);
      cancel();
    };
    operations.get(signal).add(abort);
  });
  return settled.finally(() => operations.get(signal).delete(abort));
}

function sleep(duration, { signal, isBackground } = {}) {
  return abortable(signal, (resolve) => {
    const timer = setTimeout(resolve, duration);
    if (isBackground) timer.unref();
    return () => clearTimeout(timer);
  });
}

/** Returns the pause after some failures, which leaves time for more attempts within `left`. */
function backoff(failures, left) {
  return clamp(left / 4, PAUSE_MS / 5, PAUSE_MS * 2 ** (Math.min(failures, 5) - 1));
}

/** Like `performance.now`, but this clock also advances while the machine is suspended. */
class BootClock {
  /** The descriptor of the kernel's boot clock. If it is undefined, the wall clock is used. */
  #uptime;
  #text = Buffer.alloc(32);
  /** The wall clock at the last reading. A suspension always changes it. */
  #readAt;
  /** An upper bound on the boot clock's lead over `performance.now`. */
  #lead;

  constructor() {
    try {
      // The kernel's file has no length. Any other file, such as that of lxcfs, could block a read.
      if (statSync("/proc/uptime").size === 0) this.#uptime = openSync("/proc/uptime");
    } catch {
      // Only Linux has this file, and a sandbox can hide it.
    }
    if (!(this.#read() > 0)) this.#uptime = undefined;
    this.#lead = this.#read() - performance.now() + BOOT_CLOCK_TICK_MS;
  }

  now() {
    const wall = Date.now();
    if (wall !== this.#readAt) {
      this.#readAt = wall;
      // A pause between the two readings can only reduce the difference.
      const lead = this.#read() - performance.now();
      if (lead > this.#lead) this.#lead = lead + BOOT_CLOCK_TICK_MS;
    }
    return performance.now() + this.#lead;
  }

  /** Returns the boot clock, or NaN after an error. */
  #read() {
    if (this.#uptime === undefined) return Date.now();
    try {
      const length = readSync(this.#uptime, this.#text, 0, this.#text.length, 0);
      return 1000 * parseFloat(this.#text.toString("latin1", 0, length));
    } catch {
      return NaN;
    }
  }
}

const clock = new BootClock();

function now() {
  return clock.now();
}

function clamp(value, least, most) {
  return Math.min(Math.max(value, least), most);
}

function parseAddress(address) {
  if (/^unix:./.test(address)) {
    const socketPath = address.slice("unix:".length);
    if (Buffer.byteLength(socketPath) <= SOCKET_PATH_MAX) return { socketPath };
    throw new TypeError(`the path in ${address} is longer than ${SOCKET_PATH_MAX} bytes`);
  }
  if (/^http:\/\/.|^[^/]+:\d+$/.test(address)) {
    const { hostname, port } = new URL(`http://${address.replace("http://", "")}`);
    return { host: hostname.replace(/^\[|\]$/g, ""), port };
  }
  throw new TypeError(`the address ${address} is not HOST:PORT or unix:PATH`);
}

/** Returns the fields of a request that name a lock, a semaphore or several locks. */
function parseTarget(target) {
  if (typeof target !== "object" || !target || Array.isArray(target)) {
    checkName(target);
    return { name: target };
  }

  if ("semaphore" in target) {
    checkOptions(target, { semaphore: "string", capacity: "number", units: "number" });
    const { semaphore, capacity, units = 1 } = target;
    checkName(semaphore);
    if (![capacity, units].every(Number.isSafeInteger)) {
      throw new TypeError("the capacity and the units of a semaphore must be integers");
    }
    return { name: semaphore, capacity, units };
  }

  checkOptions(target, { read: "array", write: "array" });
  const listed = (mode) => Array.from(target[mode] ?? [], (name) => ({ name, mode }));
  const locks = [...listed("read"), ...listed("write")];
  locks.forEach(({ name }) => checkName(name));
  return { locks };
}

function checkName(name) {
  if (typeof name !== "string" || /\p{Surrogate}/u.test(name)) {
    throw new TypeError("the name of a lock must be a string that UTF-8 can encode");
  }
}

function checkOptions(options, types) {
  if (typeof options !== "object" || !options) throw new TypeError("the options must be an object");
  for (const [key, value] of Object.entries(options)) {
    if (!Object.hasOwn(types, key)) {
      throw new TypeError(`unknown option ${key}; the options are ${Object.keys(types).join(", ")}`);
    }
    const kind = Array.isArray(value) ? "array" : typeof value;
    const type = value instanceof AbortSignal ? "AbortSignal" : kind;
    if (value !== undefined && (type !== types[key] || Number.isNaN(value))) {
      throw new TypeError(`the option ${key} must be a valid ${types[key]}`);
    }
  }
}

exports.LockError = LockError;
exports.Client = Client;
exports.acquire = acquire;

// Takes locks through the HTTP API of the host's rm agent. Copy this file into your project. It
// needs Node.js 18 or later.

import { randomUUID } from "node:crypto";
import http from "node:http";
import { setTimeout as sleep } from "node:timers/promises";

// The delay before a retry, and before the first renewal. A brief hold needs no renewal.
const PAUSE_MS = 50;
// The time beyond its timeout in which a working agent decides a request.
const ANSWER_MS = 3000;
const connections = new http.Agent({ keepAlive: true });

/** An error whose `code` is "busy", "lost", "network" or "refused". */
export class LockError extends Error {
  constructor(code, message) {
    super(message);
    this.name = "LockError";
    this.code = code;
  }
}

/**
 * Waits for the lock at `agent`, such as "http://127.0.0.1:7690".
 *
 * `mode` is "read", "write" or a mode of `type`. A crash blocks the lock for `leaseMs`. With a
 * `timeoutMs` of 0, the request waits for no holder. `signal` withdraws a waiting request.
 */
export async function acquire(agent, name, options = {}) {
  if (!agent.startsWith("http://")) throw new TypeError(`the agent ${agent} is not an http:// URL`);
  for (let { timeoutMs } = options, end = performance.now() + timeoutMs; ; await sleep(PAUSE_MS)) {
    try {
      return await request(agent, name, { ...options, timeoutMs });
    } catch (error) {
      // A restarted agent has forgotten the request, so make a new one.
      if (error.code !== "lost") throw error;
      timeoutMs &&= Math.max(0, Math.ceil(end - performance.now()));
    }
  }
}

async function request(agent, name, options) {
  const { type, mode, label, leaseMs = 10_000, timeoutMs, signal } = options;
  const url = new URL(`/v1/holds/${randomUUID()}`, agent).href;
  const patience = Math.min(leaseMs, (timeoutMs ?? Infinity) + ANSWER_MS);
  let next = ["PUT", url, { name, type, mode, label, lease_ms: leaseMs, timeout_ms: timeoutMs }];
  for (let heard = performance.now(); ; ) {
    try {
      const answer = await call(...next, Math.min(leaseMs / 2, patience), signal);
      if (performance.now() < answer.deadline) return new Hold(url, answer);
      next = ["POST", `${url}/renew`, { known: "waiting" }];
      heard = performance.now();
    } catch (error) {
      if (error.code !== "network") throw error;
      if (signal?.aborted || !(performance.now() - heard < patience)) {
        await call("DELETE", url, undefined, 1000).catch(() => {});
        throw signal?.aborted ? signal.reason : error;
      }
      await sleep(PAUSE_MS);
    }
  }
}

/** A held lock. It is renewed until you call `release`, unless the event loop is blocked. */
class Hold {
  #url;
  #deadline;
  #ended = new AbortController();
  #expiry;
  #renewal;

  constructor(url, { fence, deadline }) {
    /** The fencing token, which your storage must compare with earlier ones. */
    this.fence = BigInt(fence);
    /** A signal that is aborted when the lock is lost or released. */
    this.signal = this.#ended.signal;
    this.#url = url;
    this.#deadline = deadline;
    this.#expire();
    this.#renewal = setTimeout(() => this.#renew(), PAUSE_MS);
  }

  /** Returns the milliseconds for which the lock stays held without a renewal, or 0. */
  validFor() {
    const left = this.#deadline - performance.now();
    if (left <= 0) this.#ended.abort(new LockError("lost", "the lock was not renewed in time"));
    return this.signal.aborted ? 0 : left;
  }

  /** Releases the lock. Stop working first. Rejects with "lost" if the lock had been lost. */
  async release() {
    this.validFor();
    this.#ended.abort();
    clearTimeout(this.#expiry);
    clearTimeout(this.#renewal);
    // If the agent does not answer, the lease frees the lock.
    const error = await call("DELETE", this.#url, undefined, 1000).catch((error) => error);
    const loss = [this.signal.reason, error].find((cause) => cause.code === "lost");
    if (loss) throw loss;
  }

  #expire() {
    const left = this.validFor();
    if (left > 0) this.#expiry = setTimeout(() => this.#expire(), left).unref();
  }

  async #renew() {
    for (let known = "held", left; (left = this.validFor()) > 0; ) {
      try {
        const answer = await call("POST", `${this.#url}/renew`, { known }, left * 0.75);
        if (answer.fence !== String(this.fence)) throw new Error("the token has changed");
        if (this.validFor() > 0) this.#deadline = Math.max(this.#deadline, answer.deadline);
        known = "held";
      } catch (error) {
        if (error.code !== "network") return this.#ended.abort(new LockError("lost", error.message));
        known = undefined;
        await sleep(PAUSE_MS);
      }
    }
  }
}

function call(method, url, body, timeout, signal) {
  const text = JSON.stringify(body) ?? "";
  const headers = { "Content-Type": "application/json", "Content-Length": Buffer.byteLength(text) };
  const sent = performance.now(); // The validity counts from before the request.
  return new Promise((resolve, reject) => {
    const fail = (error) => reject(new LockError("network", `no answer from the agent: ${error}`));
    const options = { method, headers, signal, agent: connections, timeout: Math.ceil(timeout) };
    const request = http.request(url, options, async (response) => {
      const status = response.statusCode;
      try {
        const answer = JSON.parse((await response.setEncoding("utf8").toArray()).join("") || "{}");
        if (status === 204 || (status === 200 && answer.state)) {
          return resolve({ ...answer, deadline: sent + (answer.valid_ms ?? 0) });
        }
        const message = answer.reason ?? `${answer.error} (${answer.hint})`;
        reject(new LockError({ 409: "busy", 410: "lost" }[status] ?? "refused", message));
      } catch (error) {
        fail(error);
      }
    });
    request.on("timeout", () => request.destroy(new Error("timed out")));
    request.on("error", fail).end(text);
  });
}

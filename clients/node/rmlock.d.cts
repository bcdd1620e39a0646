// Generated from rmlock.d.mts by clients/node/generate. Do not edit.
/// <reference lib="esnext.disposable" />

/** A request. By default, it waits for a write lock without a limit. */
export interface LockOptions {
  /** A declared lock type, "path" or "dlm". */
  type?: string | undefined;
  /** "read", "write" or a mode of the type. */
  mode?: string | undefined;
  /** A description for operators and followers. The default is "PROGRAM (pid N)". */
  label?: string | undefined;
  /**
   * How long a crash of this process blocks the lock. The default is 10 s. The agent shortens it to
   * its own lease and to the server's.
   */
  leaseMs?: number | undefined;
  /** How long to wait for the lock. With 0 or less, the request waits for no holder. */
  timeoutMs?: number | undefined;
  /**
   * The longest time for the hold. The hold then counts as lost, and is no longer renewed. The lock
   * stays blocked until its release, or else for the rest of its lease. By default, there is no limit.
   */
  maxHoldMs?: number | undefined;
  /** On a Unix socket, frees the lock as soon as this process exits. */
  releaseOnExit?: boolean | undefined;
  /** Waits as a candidate for a leader's lock, which is not reported as contention. */
  standby?: boolean | undefined;
  /** Withdraws a waiting request. It has no effect on a hold. */
  signal?: AbortSignal | undefined;
}

/** Units of a semaphore. A name has one capacity at a time. */
export interface SemaphoreUnits {
  /** The name of the semaphore. */
  semaphore: string;
  capacity: number;
  /** The default is 1. */
  units?: number | undefined;
}

/**
 * Up to 1,024 read-write locks, of which a request gets all or none. Such requests cannot deadlock
 * with each other. A name in both lists is locked for writing.
 */
export interface Locks {
  read?: readonly string[] | undefined;
  write?: readonly string[] | undefined;
}

/** The fencing token of a path, or of one of its ancestors. */
export interface PathFence {
  /** The normalized path, such as "/" or "users/ann". */
  readonly path: string;
  readonly token: bigint;
  readonly isAncestor: boolean;
}

/** A held lock. It is renewed until you release it, unless the event loop is blocked. */
export interface Hold extends AsyncDisposable {
  /** The fencing token, which your storage must compare with earlier ones. */
  readonly fence: bigint;
  /**
   * The tokens of the root, the other ancestors and the path itself, in that order. It is missing
   * unless the lock has the type "path", and the agent runs 0.3.0 or later.
   */
  readonly pathFences?: readonly PathFence[];
  /**
   * A signal that is aborted when the lock is lost or released. `aborted`, `reason` and
   * `throwIfAborted()` check the deadline. Listeners and derived signals rely on a timer, which
   * synchronous work delays.
   */
  readonly signal: AbortSignal;
  /** Returns the milliseconds for which the lock stays held without a renewal, or 0. */
  validFor(): number;
  /**
   * Releases the lock. Stop working first. Rejects with "lost" if the lock had been lost, and with
   * "network" if the agent did not answer before the hold's deadline.
   */
  release(): Promise<void>;
}

/** Several held locks. The loss of one lock is the loss of the hold. */
export interface LocksHold extends Omit<Hold, "fence" | "pathFences"> {
  /** The fencing token of each name. */
  readonly fences: ReadonlyMap<string, bigint>;
}

/** The holder of a write lock, such as a leader. */
export interface Writer {
  /** The label of its request, such as its address. */
  readonly label: string;
  /** The name of its client. */
  readonly node: string;
  readonly fence: bigint;
}

export class LockError extends Error {
  constructor(code: LockError["code"], message: string, status?: number);
  /** "network" means no answer from the agent. For "refused", `status` tells the cause. */
  readonly code: "busy" | "lost" | "network" | "refused";
  /** The HTTP status, if the error is the agent's response. */
  readonly status: number | undefined;
  /** Whether a new request can succeed. */
  readonly retryable: boolean;
}

/** A client of one agent. Its methods reject unknown options with a `TypeError`. */
export class Client {
  /**
   * `address` is "HOST:PORT", "http://HOST:PORT" or "unix:PATH". The default is the value of
   * `RM_LOCK_API`, or else "127.0.0.1:7690".
   */
  constructor(options?: { address?: string | undefined });

  /** Waits for a lock, also while the agent is down. The hold does not keep the process alive. */
  acquire(locks: Locks, options?: LockOptions): Promise<LocksHold>;
  acquire(target: string | SemaphoreUnits, options?: LockOptions): Promise<Hold>;

  /** Runs `work` while the lock is held, and always releases it. Rejects if the lock was lost. */
  withLock<T>(locks: Locks, work: (hold: LocksHold) => T): Promise<Awaited<T>>;
  withLock<T>(locks: Locks, options: LockOptions, work: (hold: LocksHold) => T): Promise<Awaited<T>>;
  withLock<T>(target: string | SemaphoreUnits, work: (hold: Hold) => T): Promise<Awaited<T>>;
  withLock<T>(
    target: string | SemaphoreUnits,
    options: LockOptions,
    work: (hold: Hold) => T,
  ): Promise<Awaited<T>>;

  /** Returns the holder of a write lock, or `null` if the lock has no writer. */
  writer(name: string, options?: { signal?: AbortSignal | undefined }): Promise<Writer | null>;

  /** Yields the current writer, and then each new one. It waits out any outage. */
  follow(
    name: string,
    options?: { signal?: AbortSignal | undefined },
  ): AsyncGenerator<Writer | null, never>;
}

/**
 * Like `Client.acquire` at the address `agent`, with three differences. Unknown options are ignored.
 * The hold keeps the process alive. A request without a timeout fails if the agent gives no first
 * answer within the lease.
 */
export function acquire(agent: string, name: string, options?: LockOptions): Promise<Hold>;

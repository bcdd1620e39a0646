// [[package.declaration]]

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.File;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.net.InetSocketAddress;
import java.net.SocketAddress;
import java.net.StandardProtocolFamily;
import java.net.URI;
import java.net.URLEncoder;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.Comparator;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.PriorityQueue;
import java.util.Queue;
import java.util.Set;
import java.util.StringJoiner;
import java.util.TreeSet;
import java.util.UUID;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * A distributed lock that is held through the HTTP API of the host's rm agent. Get one from a {@link
 * Client}. One daemon thread renews all locks until you close them, and ends when it is idle.
 *
 * <p>This file has no dependencies, so you can also copy it. It needs Java 17 or later.
 */
public final class RmLock implements AutoCloseable {
  // All times and durations of type long are in nanoseconds.
  private static final long MILLISECOND = 1_000_000;
  /** The delay before the first retry, and before the first renewal. A brief hold needs none. */
  private static final long PAUSE = 50 * MILLISECOND;
  /** The time in which a working agent decides a try request. */
  private static final long DECISION_TIME = 3_000 * MILLISECOND;
  /** How long a call that has reached its limit waits for each of its last answers. */
  private static final long GRACE_TIME = 200 * MILLISECOND;
  /** How long an idle thread remains. A thread keeps its application's classes loaded. */
  private static final long IDLE_TIME = 1_000 * MILLISECOND;
  /** The least time that a request gets for an immediate answer. */
  private static final long ANSWER_TIME = 1_000 * MILLISECOND;
  /** The time in which a working agent answers a follower. */
  private static final long FOLLOW_TIME = 30_000 * MILLISECOND;
  /** A timeout that stands for no limit. */
  private static final long FOREVER = TimeUnit.DAYS.toNanos(100 * 365);
  /** The longest path of a Unix socket, in bytes. */
  private static final int SOCKET_PATH_MAX = 106;
  /** Limits the new requests in flight, because a larger burst would delay the renewals. */
  private static final Semaphore STARTS = new Semaphore(256, true);

  private static final BootClock CLOCK = new BootClock();
  private static final String DEFAULT_LABEL = describeProcess();
  private static final EventLoop LOOP = new EventLoop();
  /** Runs the application's callbacks, which must not delay a renewal. */
  private static final Executor CALLBACKS =
      new ThreadPoolExecutor(
          0,
          Integer.MAX_VALUE,
          IDLE_TIME,
          TimeUnit.NANOSECONDS,
          new SynchronousQueue<>(),
          task -> daemon(task, "rm-lock"));

  /** A failure. Unless it is one of the subclasses, the request is invalid or forbidden. */
  public static class LockException extends IOException {
    private static final long serialVersionUID = 1;
    /** The HTTP status, or 0 if the agent did not answer. */
    public final int status;

    LockException(int status, String message) {
      super(message);
      this.status = status;
    }

    /** Returns whether a new request can succeed. */
    public boolean isRetryable() {
      return getClass() != LockException.class;
    }
  }

  /** The lock was not granted within the timeout. */
  public static final class BusyException extends LockException {
    private static final long serialVersionUID = 1;

    BusyException(String message) {
      super(409, message);
    }
  }

  /** Another holder may have had the lock. */
  public static final class LostException extends LockException {
    private static final long serialVersionUID = 1;

    LostException(String message) {
      super(410, message);
    }
  }

  /** The agent or the lock's server did not answer, or is at a limit. */
  public static final class UnavailableException extends LockException {
    private static final long serialVersionUID = 1;

    UnavailableException(int status, String message) {
      super(status, message);
    }
  }

  /** The holder of a write lock, such as a leader. {@code node} is the name of its client. */
  public record Writer(String label, String node, long fence) {}

  /** The fencing token of a normalized path, such as {@code /} or {@code users/ann}. */
  public record PathFence(String path, long token, boolean isAncestor) {}

  /** A client of one agent. It is safe for use by several threads, and needs no closing. */
  public static final class Client {
    private final Agent agent;

    /** Uses the address in the variable RM_LOCK_API, or else 127.0.0.1:7690. */
    public Client() {
      this(
          Optional.ofNullable(System.getenv("RM_LOCK_API"))
              .filter(address -> !address.isEmpty())
              .orElse("127.0.0.1:7690"));
    }

    /** Uses an address of the form "HOST:PORT", "http://HOST:PORT" or "unix:PATH". */
    public Client(String address) {
      agent = Agent.at(address);
    }

    /** Waits for a write lock without a limit. */
    public RmLock acquire(String name) throws LockException, InterruptedException {
      return acquire(new Request(name));
    }

    /** Waits for a lock, also while the agent is down. An interrupt withdraws the request. */
    public RmLock acquire(Request request) throws LockException, InterruptedException {
      return new Waiter(agent, request).acquire();
    }

    /** Returns the holder of a write lock, if it has one. */
    public Optional<Writer> writer(String name) throws LockException, InterruptedException {
      return writerAfter(name, "");
    }

    /**
     * Calls {@code changed} with the current writer, and then with each new one. This method waits
     * out any outage, and ends only with an interrupt or a refusal.
     */
    public void follow(String name, Consumer<Optional<Writer>> changed)
        throws LockException, InterruptedException {
      String known = "";
      for (int failures = 0; ; ) {
        Optional<Writer> writer;
        try {
          writer = writerAfter(name, known);
        } catch (UnavailableException outage) {
          TimeUnit.NANOSECONDS.sleep(backoff(++failures, FOREVER));
          continue;
        }

        String current = writer.map(Writer::fence).map(Long::toUnsignedString).orElse("none");
        if (!current.equals(known)) {
          changed.accept(writer);
        }
        known = current;
        failures = 0;
      }
    }

    private Optional<Writer> writerAfter(String name, String known)
        throws LockException, InterruptedException {
      if (!StandardCharsets.UTF_8.newEncoder().canEncode(name)) {
        // The encoder would replace a character, which names a different lock.
        throw new LockException(400, "the name of the lock is not valid in UTF-8");
      }
      String escaped = URLEncoder.encode(name, StandardCharsets.UTF_8).replace("+", "%20");
      String path = "/v1/writer?name=" + escaped + "&known=" + known;

      Answer answer = agent.call("GET", path, "", FOLLOW_TIME);
      Writer writer = new Writer(answer.text("label"), answer.text("node"), answer.number("fence"));
      return Optional.of(writer).filter(found -> found.node() != null);
    }
  }

  /** A request, which by default waits for a write lock without a limit. */
  public static final class Request {
    /** The JSON of each field. */
    private final Map<String, String> fields = new LinkedHashMap<>();

    /** The names of a request for several locks, in the order of the response's tokens. */
    private final List<String> names = new ArrayList<>();

    private long lease = 10_000 * MILLISECOND;
    private long timeout = FOREVER;
    private long maxHold = FOREVER;

    public Request(String name) {
      this();
      fields.put("name", quote(name));
    }

    private Request() {
      fields.put("label", quote(DEFAULT_LABEL));
    }

    /** Requests one unit of a semaphore. A name has one capacity at a time. */
    public static Request semaphore(String name, long capacity) {
      return new Request(name).set("capacity", String.valueOf(capacity));
    }

    /**
     * Requests up to 1,024 read-write locks, and gets all or none. Such requests cannot deadlock
     * with each other. A name in both collections is locked for writing. The loss of one lock is the
     * loss of all.
     */
    public static Request all(Collection<String> read, Collection<String> write) {
      Request request = new Request();
      request.names.addAll(read);
      int reads = request.names.size();
      request.names.addAll(write);

      StringJoiner locks = new StringJoiner(",", "[", "]");
      for (int index = 0; index < request.names.size(); index++) {
        String mode = index < reads ? "read" : "write";
        locks.add("{\"name\":" + quote(request.names.get(index)) + ",\"mode\":\"" + mode + "\"}");
      }
      return request.set("locks", locks.toString());
    }

    /** Sets how many units of a semaphore to acquire. */
    public Request units(long units) {
      return set("units", String.valueOf(units));
    }

    /** Selects a declared lock type, "path" or "dlm". */
    public Request type(String type) {
      return set("type", quote(type));
    }

    /** Selects "read", "write" or a mode of the type. */
    public Request mode(String mode) {
      return set("mode", quote(mode));
    }

    /** Sets a description for operators and followers. The default is "PROGRAM (pid N)". */
    public Request label(String label) {
      return set("label", quote(label));
    }

    /** Limits the wait. With zero or less, the request waits for no holder. */
    public Request timeout(Duration timeout) {
      this.timeout =
          timeout == null ? FOREVER : clamp(TimeUnit.NANOSECONDS.convert(timeout), 0, FOREVER);
      return this;
    }

    /** Sets how long a crash of this process blocks the lock. */
    public Request lease(Duration lease) {
      long longest = TimeUnit.HOURS.toNanos(1);
      this.lease = clamp(TimeUnit.NANOSECONDS.convert(lease), 1_000 * MILLISECOND, longest);
      return this;
    }

    /**
     * Sets the longest time for the hold, or none with null. The hold then counts as lost, and is no
     * longer renewed. The lock stays blocked until it is closed, or else for the rest of its lease.
     */
    public Request maxHold(Duration longest) {
      long time = longest == null ? FOREVER : TimeUnit.NANOSECONDS.convert(longest);
      if (time <= 0) {
        throw new IllegalArgumentException("maxHold must be positive");
      }
      maxHold = Math.min(time, FOREVER);
      return this;
    }

    /** On a Unix socket, frees the lock as soon as this process exits. */
    public Request releaseOnExit(boolean releases) {
      return set("release_on_exit", String.valueOf(releases));
    }

    /** Waits as a candidate for a leader's lock, which is not reported as contention. */
    public Request standby(boolean isStandby) {
      // An agent of 0.2.0 rejects the field.
      fields.remove("standby");
      return isStandby ? set("standby", "true") : this;
    }

    private Request set(String field, String json) {
      fields.put(field, json);
      return this;
    }

    /**
     * Like {@link Client#acquire(Request)} at the address {@code agent}, with two differences. An
     * agent that does not answer causes a plain {@link IOException}. A request without a timeout
     * fails if the agent gives no first answer within the lease.
     */
    public RmLock acquire(String agent) throws IOException, InterruptedException {
      if (!agent.startsWith("http://") && !agent.startsWith("unix:")) {
        throw new IllegalArgumentException(
            "the agent " + agent + " is not an http:// URL or unix:PATH");
      }
      Waiter waiter = new Waiter(Agent.at(agent), this);
      if (timeout == FOREVER) {
        waiter.silentUntil = now() + lease;
      }

      try {
        return waiter.acquire();
      } catch (UnavailableException error) {
        throw error.status == 0 ? new IOException(error.getMessage(), error) : error;
      }
    }
  }

  /** A wait for one hold. It takes a new ID if the agent has forgotten the previous one. */
  private static final class Waiter {
    private final Agent agent;
    private final Request request;
    /** The end of the wait. */
    private final long end;
    /** The time at which to give up if the agent does not answer. */
    private long silentUntil;

    Waiter(Agent agent, Request request) {
      this.agent = agent;
      this.request = request;
      end = now() + (request.timeout == 0 ? DECISION_TIME : request.timeout);
      silentUntil = end;
    }

    RmLock acquire() throws LockException, InterruptedException {
      for (int attempts = 1; ; attempts++) {
        String path = "/v1/holds/" + UUID.randomUUID();
        try {
          return new RmLock(agent, path, request, renewUntilDecided(path));
        } catch (InterruptedException interrupt) {
          withdraw(path, GRACE_TIME);
          throw interrupt;
        } catch (LockException error) {
          // A stopping agent refuses the request, and a killed agent forgets it.
          boolean mayPass = error.status == 503 && request.timeout > 0 && now() < end;
          if (!mayPass && error.status != 410) {
            throw error;
          }
        }
        TimeUnit.NANOSECONDS.sleep(backoff(attempts, end - now()));
      }
    }

    /**
     * The agent has GRACE_TIME after the end of the wait to send its decision. It then has as long
     * again for an immediate answer, which distinguishes a busy lock from a stalled agent.
     */
    private Answer renewUntilDecided(String path) throws LockException, InterruptedException {
      String put = body();
      long decideBy = end + GRACE_TIME;
      long giveUpAt = decideBy + GRACE_TIME;
      boolean isQueued = false;

      for (int failures = 0; ; ) {
        try {
          long limit = clamp(giveUpAt - now(), 0, Math.max(request.lease / 2, ANSWER_TIME));
          Answer answer;
          if (!isQueued) {
            answer = start(path, put, limit);
          } else if (failures > 0) {
            answer = agent.call("POST", path + "/renew", "{}", limit);
          } else {
            long left = clamp(decideBy - now(), 0, request.lease / 2);
            answer = agent.call("POST", path + "/renew", "{\"known\":\"waiting\"}", left);
          }

          if (now() < answer.deadline()) {
            return answer;
          } else if (now() > decideBy) {
            withdraw(path, GRACE_TIME);
            throw new BusyException("the lock is busy");
          }
          isQueued = true;
          failures = 0;
          silentUntil = end;
        } catch (UnavailableException error) {
          if (error.status != 0) {
            throw error;
          }
          // One failure may be due to an old connection.
          if (now() > giveUpAt || (++failures > 1 && now() > silentUntil)) {
            withdraw(path, 0);
            throw error;
          }
          TimeUnit.NANOSECONDS.sleep(backoff(failures, Math.min(end - now(), request.lease)));
        }
      }
    }

    /** Sends the first request for a hold, once few enough others are in flight. */
    private Answer start(String path, String body, long limit)
        throws LockException, InterruptedException {
      long giveUpAt = now() + limit;
      if (!STARTS.tryAcquire(limit, TimeUnit.NANOSECONDS)) {
        throw Answer.missing("timed out").failure();
      }
      try {
        return agent.call("PUT", path, body, giveUpAt - now());
      } finally {
        STARTS.release();
      }
    }

    private String body() {
      StringJoiner json = new StringJoiner(",", "{", "}");
      request.fields.forEach((field, value) -> json.add(quote(field) + ":" + value));
      json.add("\"lease_ms\":" + milliseconds(request.lease));
      if (request.timeout != FOREVER) {
        json.add("\"timeout_ms\":" + milliseconds(clamp(end - now(), 0, request.timeout)));
      }
      return json.toString();
    }

    /**
     * Ends a request in the background, including a grant that came late. Waits for at most {@code
     * limit}, because the process may exit next.
     */
    private void withdraw(String path, long limit) throws InterruptedException {
      BlockingQueue<Answer> removed = new ArrayBlockingQueue<>(1);
      agent.remove(path, now() + request.lease, 0, removed::offer);
      removed.poll(limit, TimeUnit.NANOSECONDS);
    }
  }

  private final Agent agent;
  private final Retries retries;
  private final String path;
  private final long fence;
  private final Map<String, Long> fences = new LinkedHashMap<>();
  private final List<PathFence> pathFences;
  /** The tokens of the grant, which each renewal must repeat. */
  private final List<String> tokens;
  /** The end of the request's maxHold. */
  private final long heldUntil;
  /** Completes with the loss, or with null after the release. */
  private final CompletableFuture<LockException> ended = new CompletableFuture<>();
  /** The application's futures that are still to be completed. */
  private final Queue<Ending> watchers = new ArrayDeque<>();

  private long deadline;
  private Task expiry;
  private CompletableFuture<Answer> release;

  private RmLock(Agent agent, String path, Request request, Answer grant) {
    this.agent = agent;
    this.path = path;
    retries = Retries.ALL.computeIfAbsent(agent, unused -> new Retries());
    heldUntil = now() + request.maxHold;
    deadline = grant.deadline();

    fence = grant.number("fence");
    pathFences = grant.pathFences();
    tokens = grant.tokens();
    for (int index = 0; index < request.names.size(); index++) {
      fences.put(request.names.get(index), Long.parseUnsignedLong(tokens.get(index)));
    }

    expire();
    LOOP.schedule(PAUSE, () -> renew(false));
  }

  /**
   * Returns the fencing token. Compare tokens with {@link Long#compareUnsigned}.
   *
   * @throws IllegalStateException if the request was for several locks
   */
  public long fence() {
    if (!fences.isEmpty()) {
      throw new IllegalStateException("each of several locks has its own token; use fences()");
    }
    return fence;
  }

  /** Returns the fencing token of each name that was passed to {@link Request#all}. */
  public Map<String, Long> fences() {
    return Collections.unmodifiableMap(fences);
  }

  /**
   * Returns the tokens of the root, the other ancestors and the path itself, in that order.
   *
   * @throws IllegalStateException if the lock is not a path, or the agent is older than 0.3.0
   */
  public List<PathFence> pathFences() {
    if (pathFences.isEmpty()) {
      throw new IllegalStateException("the lock is not a path, or the agent is older than 0.3.0");
    }
    return pathFences;
  }

  /** Returns how long the lock stays held without a renewal, or zero if it has ended. */
  public Duration validFor() {
    return Duration.ofNanos(left());
  }

  /**
   * Returns a future that completes with the reason if the lock is lost, or with null on close. Its
   * methods that do not block check the deadline. Dependent futures rely on a timer, which can be
   * late after a pause.
   */
  public synchronized CompletableFuture<LockException> ended() {
    Ending ending = new Ending();
    if (!ending.isDone()) {
      watchers.add(ending);
    }
    return ending;
  }

  private final class Ending extends CompletableFuture<LockException> {
    @Override
    public boolean isDone() {
      if (left() == 0) {
        complete(ended.join());
      }
      return super.isDone();
    }

    @Override
    public LockException getNow(LockException absent) {
      return isDone() ? join() : absent;
    }

    @Override
    public LockException get(long timeout, TimeUnit unit)
        throws InterruptedException, ExecutionException, TimeoutException {
      return isDone() ? get() : super.get(timeout, unit);
    }
  }

  /**
   * Releases the lock. Stop working first.
   *
   * @throws LostException if the lock had been lost
   * @throws UnavailableException if the agent did not answer before the lock's deadline
   */
  @Override
  public void close() throws LockException {
    LockException failure = startRelease().join().failure();
    LockException loss = ended.join();
    if (loss != null) {
      throw new LostException(loss.getMessage());
    } else if (failure != null) {
      throw failure;
    }
  }

  private synchronized CompletableFuture<Answer> startRelease() {
    if (release == null) {
      if (left() > 0) {
        end(null);
      }
      CompletableFuture<Answer> removed = new CompletableFuture<>();
      agent.remove(path, deadline, 0, removed::complete);
      release = removed;
    }
    return release;
  }

  /** Ends a hold whose time is over, and returns the time that is left. */
  private synchronized long left() {
    long left = Math.min(deadline, heldUntil) - now();
    if (left <= 0 && !ended.isDone()) {
      String why = heldUntil <= deadline ? "held for longer than maxHold" : "not renewed in time";
      end(new LostException("the lock was " + why));
    }
    return ended.isDone() ? 0 : left;
  }

  private synchronized void end(LockException loss) {
    if (ended.complete(loss) && expiry != null) {
      Task late = expiry;
      expiry = LOOP.schedule(0, this::expire);
      LOOP.cancel(late);
    }
  }

  /** Ends the hold at its deadline even if a renewal is stuck, and then notifies the watchers. */
  private synchronized void expire() {
    long left = left();
    if (left > 0) {
      expiry = LOOP.schedule(left, this::expire);
      return;
    }
    for (; !watchers.isEmpty(); watchers.remove()) {
      CALLBACKS.execute(watchers.element()::isDone);
    }
  }

  /** Sends a renewal unless the hold has ended, and returns whether it was sent. */
  private synchronized boolean renew(boolean isRetry) {
    if (left() == 0) {
      return false;
    }

    // After a failure, the agent must answer immediately.
    String body = isRetry ? "{}" : "{\"known\":\"held\"}";
    long limit = (deadline - now()) / 4 * 3;
    agent.send("POST", path + "/renew", body, limit, this::onRenewal);
    return true;
  }

  private synchronized void onRenewal(Answer answer) {
    if (answer.status == 0) {
      int failures = retries.running.contains(this) ? 2 : 1;
      LOOP.schedule(backoff(failures, left()), () -> retries.add(this));
      return;
    }
    retries.leave(this, Retries.MAX);

    LockException failure = answer.failure();
    if (failure != null) {
      end(new LostException(failure.getMessage()));
    } else if (!answer.tokens().equals(tokens)) {
      end(new LostException("the token has changed"));
    } else if (left() > 0) {
      deadline = Math.max(deadline, answer.deadline());
      renew(false);
    }
  }

  /**
   * The holds whose renewal has failed, which take turns in order of deadline. After a failure,
   * only one hold at a time probes the agent. Its turn includes the pause before its next attempt.
   * Only the event loop calls the methods.
   */
  private static final class Retries {
    /** The most renewals that are retried concurrently once the agent answers again. */
    static final int MAX = 64;

    static final Map<Agent, Retries> ALL = new ConcurrentHashMap<>();

    private final Set<RmLock> running = new HashSet<>();
    private final Queue<RmLock> waiting =
        new PriorityQueue<>(Comparator.comparingLong(hold -> hold.deadline));

    void add(RmLock hold) {
      waiting.add(hold);
      leave(hold, 1);
    }

    /** Ends the turn of a hold, if it has one, and starts turns until the limit is reached. */
    void leave(RmLock hold, int limit) {
      running.remove(hold);
      for (; running.size() < limit && !waiting.isEmpty(); waiting.remove()) {
        if (waiting.element().renew(true)) {
          running.add(waiting.element());
        }
      }
    }
  }

  /**
   * The response to a request that was sent at {@code sent}. If none came, the status is 0 and the
   * body is the reason.
   */
  private record Answer(int status, String body, long sent) {
    /** A field with a string or an integer. A quote within a string is always escaped. */
    private static final Pattern FIELD =
        Pattern.compile("\"(\\w+)\":\\s*(?:(\\d+)|\"([^\"\\\\]*+(?:\\\\.[^\"\\\\]*+)*+)\")");

    private static final Pattern ESCAPE = Pattern.compile("\\\\(?:u(\\p{XDigit}{4})|(.))");

    private static final Pattern TOKENS = Pattern.compile("\"fences?\":\\s*(\\[[^]]*]|\"\\d+\")");
    private static final Pattern DIGITS = Pattern.compile("\\d+");

    static Answer missing(String why) {
      return new Answer(0, why, 0);
    }

    /** Returns a new exception for the failure that this response stands for, or null. */
    LockException failure() {
      boolean isAnswer = body.contains("\"state\"") || body.contains("\"writer\"");
      if (status == 0) {
        return new UnavailableException(0, "no answer from the agent: " + body);
      } else if (status == 204 || (status == 200 && isAnswer)) {
        return null;
      } else if (text("reason") == null && text("error") == null) {
        return new LockException(status, "the response is not from the lock API");
      }

      String reason = text("reason");
      String message = reason != null ? reason : text("error") + " (" + text("hint") + ")";
      return switch (status) {
        case 409 -> new BusyException(message);
        case 410 -> new LostException(message);
        case 429, 503 -> new UnavailableException(status, message);
        default -> new LockException(status, message);
      };
    }

    /** Returns the token of one lock, or the tokens of several. */
    List<String> tokens() {
      Matcher field = TOKENS.matcher(body);
      String value = field.find() ? field.group(1) : "";
      return DIGITS.matcher(value).results().map(digits -> digits.group()).toList();
    }

    /** Returns the tokens of a path's levels, or an empty list for another type of lock. */
    List<PathFence> pathFences() {
      List<String> paths = texts("path");
      List<String> tokens = texts("token");
      List<PathFence> fences = new ArrayList<>();
      for (int depth = 0; depth < paths.size(); depth++) {
        long token = Long.parseUnsignedLong(tokens.get(depth));
        fences.add(new PathFence(paths.get(depth), token, depth < paths.size() - 1));
      }
      return List.copyOf(fences);
    }

    /** Returns the first field with this name at any depth, or null. */
    String text(String name) {
      List<String> values = texts(name);
      return values.isEmpty() ? null : values.get(0);
    }

    /** Returns all fields with this name at any depth. */
    private List<String> texts(String name) {
      List<String> values = new ArrayList<>();
      for (Matcher field = FIELD.matcher(body); field.find(); ) {
        if (field.group(1).equals(name)) {
          values.add(field.group(2) != null ? field.group(2) : unescape(field.group(3)));
        }
      }
      return values;
    }

    long number(String name) {
      String digits = text(name);
      return digits == null ? 0 : Long.parseUnsignedLong(digits);
    }

    long deadline() {
      return sent + number("valid_ms") * MILLISECOND;
    }

    private static String unescape(String escaped) {
      return ESCAPE
          .matcher(escaped)
          .replaceAll(
              escape -> {
                char meant =
                    escape.group(1) != null
                        ? (char) Integer.parseInt(escape.group(1), 16)
                        : "\b\f\n\r\t\"\\/".charAt("bfnrt\"\\/".indexOf(escape.group(2)));
                return Matcher.quoteReplacement(String.valueOf(meant));
              });
    }
  }

  /** The address of an agent, and its value in the Host header. */
  private record Agent(SocketAddress address, String host) {
    static Agent at(String address) {
      if (address.matches("unix:.+")) {
        String path = address.substring("unix:".length());
        if (path.getBytes(StandardCharsets.UTF_8).length > SOCKET_PATH_MAX) {
          throw new IllegalArgumentException(
              "the path in " + address + " is longer than " + SOCKET_PATH_MAX + " bytes");
        }
        return new Agent(UnixDomainSocketAddress.of(path), "localhost");
      }
      URI url = URI.create("http://" + address.replaceFirst("^http://", ""));
      if (url.getHost() == null || (url.getPort() < 0 && !address.startsWith("http://"))) {
        throw new IllegalArgumentException(
            "the address " + address + " is not HOST:PORT or unix:PATH");
      }
      int port = url.getPort() < 0 ? 80 : url.getPort();
      return new Agent(new InetSocketAddress(url.getHost(), port), url.getRawAuthority());
    }

    /** Sends DELETE at least once, and repeats it until the agent answers or until the deadline. */
    void remove(String path, long deadline, int failures, Consumer<Answer> done) {
      Consumer<Answer> retry =
          answer -> {
            if (answer.status != 0 || now() >= deadline) {
              done.accept(answer);
            } else {
              long pause = backoff(failures + 1, deadline - now());
              LOOP.schedule(pause, () -> remove(path, deadline, failures + 1, done));
            }
          };
      send("DELETE", path, "", Math.max((deadline - now()) / 2, ANSWER_TIME), retry);
    }

    /** Sends a request and waits for its success. An interrupt closes its connection. */
    Answer call(String method, String path, String body, long limit)
        throws LockException, InterruptedException {
      BlockingQueue<Answer> answers = new ArrayBlockingQueue<>(1);
      Exchange exchange = send(method, path, body, limit, answers::offer);

      Answer answer = null;
      try {
        answer = answers.poll(limit, TimeUnit.NANOSECONDS);
      } finally {
        if (answer == null) {
          LOOP.schedule(0, exchange::timeOut);
        }
      }

      LockException failure = (answer == null ? Answer.missing("timed out") : answer).failure();
      if (failure != null) {
        throw failure;
      }
      return answer;
    }

    /** Sends a request with an ASCII body. The event loop passes the outcome to {@code done}. */
    Exchange send(String method, String path, String body, long limit, Consumer<Answer> done) {
      String head = method + " " + path + " HTTP/1.1\r\nHost: " + host + "\r\n";
      String type = "Content-Type: application/json\r\nContent-Length: " + body.length() + "\r\n";
      byte[] bytes = (head + type + "\r\n" + body).getBytes(StandardCharsets.US_ASCII);

      Exchange exchange = new Exchange(ByteBuffer.wrap(bytes), method.equals("GET"), done);
      LOOP.schedule(0, () -> exchange.start(address, limit));
      return exchange;
    }
  }

  /** A request in flight. Only the thread of the event loop calls its methods. */
  private static final class Exchange {
    private final ByteBuffer request;
    /** Whether the request is a query. Other requests have their own retry loops. */
    private final boolean isQuery;
    /** The validity counts from before the request. */
    private final long sent = now();
    /** The receiver of the outcome, or null once it has handled one. */
    private Consumer<Answer> done;

    private Task timeout;
    private EventLoop.Connection connection;

    Exchange(ByteBuffer request, boolean isQuery, Consumer<Answer> done) {
      this.request = request;
      this.isQuery = isQuery;
      this.done = done;
    }

    void start(SocketAddress address, long limit) {
      if (done == null) {
        return;
      }
      if (timeout == null) {
        timeout = LOOP.schedule(sent + limit - now(), this::timeOut);
      }
      connect(address);
    }

    /** Sends the request again on another connection. The timeout continues. */
    void repeat(SocketAddress address) {
      request.rewind();
      connection = null;
      LOOP.schedule(0, () -> connect(address));
    }

    private void connect(SocketAddress address) {
      if (done != null && connection == null) {
        connection = LOOP.connect(address);
        connection.exchange = this;
        connection.advance();
      }
    }

    void timeOut() {
      if (connection != null) {
        connection.abandon(this);
      }
      finish(Answer.missing("timed out"));
    }

    /** If the receiver runs out of memory, the timeout remains and calls the receiver again. */
    void finish(Answer answer) {
      if (done != null) {
        done.accept(answer);
        done = null;
      }
      if (timeout != null) {
        LOOP.cancel(timeout);
      }
    }
  }

  /** An action of the event loop. The number orders actions that are due at the same time. */
  private record Task(long due, long number, Runnable action) implements Comparable<Task> {
    @Override
    public int compareTo(Task other) {
      return due != other.due ? Long.compare(due, other.due) : Long.compare(number, other.number);
    }
  }

  /**
   * The timers, the connections to all agents, and the thread that serves both. The JDK's HTTP client
   * cannot use a Unix socket.
   *
   * <p>A task that runs out of memory is repeated, and each exchange has a task for its timeout. An
   * OutOfMemoryError can therefore delay a renewal or a callback, but cannot drop one.
   */
  private static final class EventLoop {
    // The monitor guards these fields.
    private final TreeSet<Task> tasks = new TreeSet<>();
    private long scheduled;
    private long lastBusy;
    private Thread thread;
    private Selector selector;

    // Only the thread uses these fields.
    private final Map<SocketAddress, Deque<Connection>> idle = new HashMap<>();
    private final ByteBuffer buffer = ByteBuffer.allocate(8192);

    synchronized Task schedule(long delay, Runnable action) {
      if (thread == null || !thread.isAlive()) {
        thread = daemon(this::run, "rm-lock-connections");
        thread.start();
      }

      lastBusy = now();
      Task task = new Task(lastBusy + delay, scheduled++, action);
      tasks.add(task);
      if (selector != null && tasks.first() == task && Thread.currentThread() != thread) {
        selector.wakeup();
      }
      return task;
    }

    synchronized void cancel(Task task) {
      tasks.remove(task);
    }

    Connection connect(SocketAddress address) {
      Deque<Connection> pool = idle.computeIfAbsent(address, unused -> new ArrayDeque<>());
      while (!pool.isEmpty() && !pool.peek().channel.isOpen()) {
        pool.pop();
      }
      return pool.isEmpty() ? new Connection(address) : pool.pop();
    }

    private void run() {
      while (true) {
        try {
          // An interrupt would end every wait immediately, and the locks still need their renewals.
          Thread.interrupted();
          long wait = prepare();
          if (wait == FOREVER) {
            return;
          }

          Consumer<SelectionKey> advance = key -> ((Connection) key.attachment()).advance();
          if (wait > 0) {
            selector.select(advance, milliseconds(wait));
          } else {
            selector.selectNow(advance);
          }
          if (runDueTasks()) {
            continue;
          }
        } catch (IOException | RuntimeException | Error error) {
          // Memory or descriptors may become available, and a report would need them too.
        }

        try {
          Thread.sleep(PAUSE / MILLISECOND);
        } catch (InterruptedException ignored) {
          // The next turn only comes sooner.
        }
      }
    }

    /** Returns the time until the next turn. If the thread must end, returns FOREVER. */
    private synchronized long prepare() throws IOException {
      if (selector == null) {
        selector = Selector.open();
      }
      if (!tasks.isEmpty()) {
        lastBusy = now();
        // The wait is short, because a selector's timeout stops while the machine is suspended.
        return Math.min(tasks.first().due - lastBusy, IDLE_TIME);
      } else if (now() < lastBusy + IDLE_TIME) {
        return lastBusy + IDLE_TIME - now();
      }

      for (SelectionKey key : selector.keys()) {
        key.channel().close();
      }
      idle.clear();
      Selector unused = selector;
      selector = null;
      unused.close();
      thread = null;
      return FOREVER;
    }

    /**
     * Runs the tasks that are due, and returns false if one must be repeated. New tasks wait for the
     * next turn, so that they cannot delay the responses indefinitely.
     */
    private boolean runDueTasks() {
      boolean isComplete = true;
      long now = now();
      for (Task task = after(null); task != null && task.due <= now; task = after(task)) {
        try {
          task.action.run();
          cancel(task);
        } catch (OutOfMemoryError error) {
          isComplete = false;
        } catch (RuntimeException | Error error) {
          cancel(task);
          Thread.currentThread().getUncaughtExceptionHandler().uncaughtException(thread, error);
        }
      }
      return isComplete;
    }

    private synchronized Task after(Task task) {
      return tasks.isEmpty() ? null : task == null ? tasks.first() : tasks.higher(task);
    }

    /** One HTTP/1.1 connection. Only the thread of the event loop uses it. */
    private final class Connection {
      private static final int RESPONSE_BYTES_MAX = 1 << 20;
      private static final Pattern LENGTH = Pattern.compile("(?im)^content-length: *(\\d+)");
      private static final Pattern CLOSES = Pattern.compile("(?im)^connection: *close");

      private final SocketAddress address;
      private final ByteArrayOutputStream received = new ByteArrayOutputStream();
      private SocketChannel channel;
      /** The exchange in progress, or null while the connection is idle. */
      private Exchange exchange;
      /** Whether the connection has completed an exchange. */
      private boolean isReused;

      Connection(SocketAddress address) {
        this.address = address;
      }

      /** Does whatever the socket allows without blocking. */
      void advance() {
        try {
          if (channel == null) {
            open();
          }
          if (exchange == null) {
            throw new EOFException("the agent has closed an idle connection");
          } else if (!channel.finishConnect()) {
            channel.register(selector, SelectionKey.OP_CONNECT, this);
          } else if (exchange.request.hasRemaining()) {
            channel.write(exchange.request);
            boolean isSent = !exchange.request.hasRemaining();
            channel.register(selector, isSent ? SelectionKey.OP_READ : SelectionKey.OP_WRITE, this);
          } else {
            read();
          }
        } catch (IOException | RuntimeException | OutOfMemoryError error) {
          Exchange failed = exchange;
          abandon(failed);
          if (failed == null) {
            return;
          }

          // The agent may close an idle connection just as a request reuses it.
          if (failed.isQuery && isReused && received.size() == 0) {
            failed.repeat(address);
          } else {
            failed.finish(Answer.missing(error.toString()));
          }
        }
      }

      private void open() throws IOException {
        boolean isUnix = address instanceof UnixDomainSocketAddress;
        channel =
            isUnix ? SocketChannel.open(StandardProtocolFamily.UNIX) : SocketChannel.open();
        channel.configureBlocking(false);
        channel.connect(address);
      }

      private void read() throws IOException {
        if (channel.read(buffer.clear()) < 0 || received.size() > RESPONSE_BYTES_MAX) {
          throw new EOFException("the response is incomplete");
        }
        byte[] bytes = new byte[buffer.flip().remaining()];
        buffer.get(bytes);
        received.writeBytes(bytes);

        // This character set maps each byte to one character.
        String text = received.toString(StandardCharsets.ISO_8859_1);
        int start = text.indexOf("\r\n\r\n") + 4;
        if (start < 4) {
          return;
        }
        String head = text.substring(0, start);
        Matcher announced = LENGTH.matcher(head);
        int length = announced.find() ? Integer.parseInt(announced.group(1)) : 0;
        if (text.length() < start + length) {
          return;
        }

        int status = Integer.parseInt(head.split(" ", 3)[1]);
        String json = new String(received.toByteArray(), start, length, StandardCharsets.UTF_8);
        Exchange finished = exchange;
        Answer answer = new Answer(status, json, finished.sent);
        if (CLOSES.matcher(head).find()) {
          abandon(finished);
        } else {
          exchange = null;
          isReused = true;
          received.reset();
          idle.get(address).push(this);
        }
        finished.finish(answer);
      }

      /** Closes the connection, unless it has gone on to another exchange. */
      void abandon(Exchange ended) {
        if (exchange != ended || channel == null) {
          return;
        }
        exchange = null;
        try {
          channel.close();
        } catch (IOException ignored) {
          // The descriptor is closed even after an error.
        }
      }
    }
  }

  /**
   * A monotonic clock that, unlike {@link System#nanoTime}, also advances while the machine is
   * suspended. Reading it allocates no memory.
   */
  private static final class BootClock {
    /** The resolution of /proc/uptime. */
    private static final long TICK = 10 * MILLISECOND;

    private final long start = System.nanoTime();
    private final byte[] text = new byte[32];
    /** The kernel's boot clock, or null to use the wall clock. */
    private RandomAccessFile uptime;
    /** The wall clock at the last reading. A suspension always changes it. */
    private long readAt;
    /** An upper bound on the boot clock's lead over the monotonic clock. */
    private long lead;

    BootClock() {
      try {
        // The kernel's file has no length. Any other file, such as that of lxcfs, could block a read.
        File file = new File("/proc/uptime");
        uptime = file.length() == 0 ? new RandomAccessFile(file, "r") : null;
      } catch (IOException | SecurityException ignored) {
        // Only Linux has this file, and a sandbox can hide it.
      }
      if (read() == 0) {
        uptime = null;
      }
    }

    synchronized long now() {
      long wall = System.currentTimeMillis();
      if (wall != readAt) {
        readAt = wall;
        // A pause between the two readings can only reduce the difference.
        long seen = read() - (System.nanoTime() - start);
        if (seen > lead) {
          lead = seen + TICK;
        }
      }
      return System.nanoTime() - start + lead;
    }

    /** Returns the boot clock, or 0 after an error. */
    private long read() {
      if (uptime == null) {
        return System.currentTimeMillis() * MILLISECOND;
      }

      try {
        uptime.seek(0);
        int length = uptime.read(text);
        // The first field is a number of seconds with two decimals.
        long hundredths = 0;
        for (int index = 0; index < length && text[index] != ' '; index++) {
          hundredths = text[index] == '.' ? hundredths : 10 * hundredths + text[index] - '0';
        }
        return hundredths * TICK;
      } catch (IOException error) {
        return 0;
      }
    }
  }

  /** Creates a thread that keeps neither the class loader nor the locals of its creator. */
  private static Thread daemon(Runnable task, String name) {
    Thread thread = new Thread(null, task, name, 0, false);
    thread.setContextClassLoader(RmLock.class.getClassLoader());
    thread.setDaemon(true);
    return thread;
  }

  /** Names this process by its jar or main class, in the form that `rmctl why` knows. */
  private static String describeProcess() {
    String program = System.getProperty("sun.java.command", "java").split(" ", 2)[0];
    return program.replaceFirst(".*[/\\\\]", "") + " (pid " + ProcessHandle.current().pid() + ")";
  }

  /** Returns the pause after some failures, which leaves time for more attempts within left. */
  private static long backoff(int failures, long left) {
    return clamp(left / 4, PAUSE / 5, PAUSE << (Math.min(failures, 5) - 1));
  }

  private static long now() {
    return CLOCK.now();
  }

  private static long clamp(long value, long least, long most) {
    return Math.min(Math.max(value, least), most);
  }

  /** Rounds up, so that a short timeout does not become a try request. */
  private static long milliseconds(long duration) {
    return (duration + MILLISECOND - 1) / MILLISECOND;
  }

  private static String quote(String text) {
    StringBuilder json = new StringBuilder("\"");
    for (char next : text.toCharArray()) {
      boolean isPlain = next >= ' ' && next <= '~' && next != '"' && next != '\\';
      json.append(isPlain ? String.valueOf(next) : String.format("\\u%04x", (int) next));
    }
    return json.append('"').toString();
  }
}

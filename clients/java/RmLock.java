// [[package.declaration]]

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.UncheckedIOException;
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
import java.util.Deque;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Optional;
import java.util.Queue;
import java.util.StringJoiner;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * A distributed lock that is held through the HTTP API of the host's rm agent. Get one from a {@link
 * Client}. Two daemon threads renew all locks until you close them.
 *
 * <p>This file has no dependencies, so you can also copy it. It needs Java 17 or later.
 */
public final class RmLock implements AutoCloseable {
  // All times and durations of type long are in nanoseconds.
  private static final long MILLISECOND = 1_000_000;
  /** The delay before the first retry, and before the first renewal. A brief hold needs none. */
  private static final long PAUSE = 50 * MILLISECOND;
  /** The time beyond its timeout in which a working agent decides a request. */
  private static final long DECISION_TIME = 3_000 * MILLISECOND;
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

  private static final long START = System.nanoTime();
  private static final ScheduledThreadPoolExecutor TIMERS =
      new ScheduledThreadPoolExecutor(1, task -> daemon(task, "rm-lock-timers"));
  /** Runs the application's callbacks, which must not delay a renewal. */
  private static final Executor CALLBACKS =
      Executors.newCachedThreadPool(task -> daemon(task, "rm-lock"));

  static {
    TIMERS.setRemoveOnCancelPolicy(true);
  }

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

      Answer answer = await(agent.call("GET", path, "", FOLLOW_TIME));
      Writer writer = new Writer(answer.text("label"), answer.text("node"), answer.number("fence"));
      return Optional.of(writer).filter(found -> found.node() != null);
    }
  }

  /** A request, which by default waits for a write lock without a limit. */
  public static final class Request {
    /** The JSON of each field. */
    private final Map<String, String> fields = new LinkedHashMap<>();

    private long lease = 10_000 * MILLISECOND;
    private long timeout = FOREVER;

    public Request(String name) {
      fields.put("name", quote(name));
    }

    /** Selects a declared lock type, "path" or "dlm". */
    public Request type(String type) {
      return set("type", quote(type));
    }

    /** Selects "read", "write" or a mode of the type. */
    public Request mode(String mode) {
      return set("mode", quote(mode));
    }

    /** Sets a description for operators and followers. */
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

    /** On a Unix socket, frees the lock as soon as this process exits. */
    public Request releaseOnExit(boolean releases) {
      return set("release_on_exit", String.valueOf(releases));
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

  /** A wait for one lock. It takes a new ID if the agent has forgotten the previous one. */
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
          return new RmLock(agent, path, renewUntilDecided(path));
        } catch (InterruptedException interrupt) {
          withdraw(path);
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

    private Answer renewUntilDecided(String path) throws LockException, InterruptedException {
      String put = body();
      long decideBy = end + DECISION_TIME;
      boolean isQueued = false;

      for (int failures = 0; ; ) {
        long left = clamp(decideBy - now(), 0, request.lease / 2);
        CompletableFuture<Answer> call;
        if (!isQueued) {
          call = start(path, put, Math.max(left, ANSWER_TIME));
        } else if (failures > 0) {
          call = agent.call("POST", path + "/renew", "{}", Math.max(left, ANSWER_TIME));
        } else {
          call = agent.call("POST", path + "/renew", "{\"known\":\"waiting\"}", left);
        }

        try {
          Answer answer = await(call);
          if (now() < answer.deadline()) {
            return answer;
          } else if (now() > decideBy) {
            withdraw(path);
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
          if (++failures > 1 && now() > silentUntil) {
            withdraw(path);
            throw error;
          }

          // The agent counts the timeout from a later PUT, so the client must enforce it.
          if (!isQueued && request.timeout > 0) {
            decideBy = end;
          }
          TimeUnit.NANOSECONDS.sleep(backoff(failures, Math.min(end - now(), request.lease)));
        }
      }
    }

    /** Sends the first request for a hold, once few enough others are in flight. */
    private CompletableFuture<Answer> start(String path, String body, long limit)
        throws InterruptedException {
      long giveUpAt = now() + limit;
      if (!STARTS.tryAcquire(limit, TimeUnit.NANOSECONDS)) {
        return CompletableFuture.failedFuture(failure(0, "no answer from the agent: timed out"));
      }

      CompletableFuture<Answer> call = agent.call("PUT", path, body, giveUpAt - now());
      call.whenComplete((answer, error) -> STARTS.release());
      return call;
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

    /** Ends a request that may be waiting. Retries run in the background. */
    private void withdraw(String path) {
      LockException failure = agent.remove(path, now(), 0).join();
      if (failure != null && failure.status == 0) {
        agent.remove(path, now() + request.lease, 0);
      }
    }
  }

  private final Agent agent;
  private final String path;
  private final long fence;
  /** Completes with the loss, or with null after the release. */
  private final CompletableFuture<LockException> ended = new CompletableFuture<>();

  private long deadline;
  private CompletableFuture<LockException> release;

  private RmLock(Agent agent, String path, Answer grant) {
    this.agent = agent;
    this.path = path;
    fence = grant.number("fence");
    deadline = grant.deadline();
    expire();
    schedule(PAUSE, () -> renew(0));
  }

  /** Returns the fencing token. Compare tokens with {@link Long#compareUnsigned}. */
  public long fence() {
    return fence;
  }

  /** Returns how long the lock stays held without a renewal, or zero if it has ended. */
  public Duration validFor() {
    return Duration.ofNanos(left());
  }

  /** Returns a future that completes with the reason if the lock is lost, or with null on close. */
  public CompletableFuture<LockException> ended() {
    return ended.thenApplyAsync(loss -> loss, CALLBACKS);
  }

  /**
   * Releases the lock. Stop working first.
   *
   * @throws LostException if the lock had been lost
   * @throws UnavailableException if the agent did not answer before the lock's deadline
   */
  @Override
  public void close() throws LockException {
    LockException failure = startRelease().join();
    LockException loss = ended.join();
    if (loss != null) {
      throw new LostException(loss.getMessage());
    } else if (failure != null) {
      throw failure(failure.status, failure.getMessage());
    }
  }

  private synchronized CompletableFuture<LockException> startRelease() {
    if (release == null) {
      endIfExpired();
      ended.complete(null);
      release = agent.remove(path, deadline, 0);
    }
    return release;
  }

  private synchronized long left() {
    return ended.isDone() ? 0 : Math.max(0, deadline - now());
  }

  private void endIfExpired() {
    if (!ended.isDone() && left() == 0) {
      ended.complete(new LostException("the lock was not renewed in time"));
    }
  }

  /** Ends the hold at its deadline, even if a renewal is stuck. */
  private void expire() {
    endIfExpired();
    if (!ended.isDone()) {
      schedule(left(), this::expire);
    }
  }

  private void renew(int failures) {
    long left = left();
    if (left == 0) {
      return;
    }

    // After a failure, the agent must answer immediately.
    String body = failures == 0 ? "{\"known\":\"held\"}" : "{}";
    CompletableFuture<Answer> call = agent.call("POST", path + "/renew", body, left - left / 4);
    call.whenComplete(
        (answer, error) -> {
          if (error != null && cause(error).status == 0) {
            schedule(backoff(failures + 1, left()), () -> renew(failures + 1));
          } else if (error != null) {
            ended.complete(new LostException(cause(error).getMessage()));
          } else if (answer.number("fence") != fence) {
            ended.complete(new LostException("the token has changed"));
          } else {
            extend(answer.deadline());
            renew(0);
          }
        });
  }

  private synchronized void extend(long until) {
    if (left() > 0) {
      deadline = Math.max(deadline, until);
    }
  }

  /** The JSON of a response to a request that was sent at {@code sent}. */
  private record Answer(String json, long sent) {
    /** A field with a string or an integer. A quote within a string is always escaped. */
    private static final Pattern FIELD =
        Pattern.compile("\"(\\w+)\":\\s*(?:(\\d+)|\"([^\"\\\\]*+(?:\\\\.[^\"\\\\]*+)*+)\")");

    private static final Pattern ESCAPE = Pattern.compile("\\\\(?:u(\\p{XDigit}{4})|(.))");

    /** Returns the first field with this name at any depth, or null. */
    String text(String name) {
      for (Matcher field = FIELD.matcher(json); field.find(); ) {
        if (field.group(1).equals(name)) {
          return field.group(2) != null ? field.group(2) : unescape(field.group(3));
        }
      }
      return null;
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

    /**
     * Sends DELETE at least once, and repeats it until the agent answers or until the deadline.
     * The future completes with the failure, or with null.
     */
    CompletableFuture<LockException> remove(String path, long deadline, int failures) {
      long limit = Math.max((deadline - now()) / 2, ANSWER_TIME);
      return call("DELETE", path, "", limit)
          .handle((answer, error) -> error == null ? null : cause(error))
          .thenCompose(
              failure -> {
                if (failure == null || failure.status != 0 || now() >= deadline) {
                  return CompletableFuture.completedFuture(failure);
                }
                CompletableFuture<Void> paused = new CompletableFuture<>();
                schedule(backoff(failures + 1, deadline - now()), () -> paused.complete(null));
                return paused.thenCompose(unused -> remove(path, deadline, failures + 1));
              });
    }

    /** Sends a request with an ASCII body. Completing the future early closes its connection. */
    CompletableFuture<Answer> call(String method, String path, String body, long limit) {
      String head = method + " " + path + " HTTP/1.1\r\nHost: " + host + "\r\n";
      String type = "Content-Type: application/json\r\nContent-Length: " + body.length() + "\r\n";
      byte[] bytes = (head + type + "\r\n" + body).getBytes(StandardCharsets.US_ASCII);

      // The validity counts from before the request.
      Exchange exchange = new Exchange(ByteBuffer.wrap(bytes), now(), new CompletableFuture<>());
      Future<?> timer = schedule(limit, () -> exchange.fail("timed out"));
      exchange.answer.whenComplete((answer, error) -> timer.cancel(false));
      Connections.SHARED.send(address, exchange);
      return exchange.answer;
    }
  }

  /** A request, and the future of its answer. */
  private record Exchange(ByteBuffer request, long sent, CompletableFuture<Answer> answer) {
    void fail(String why) {
      answer.completeExceptionally(failure(0, "no answer from the agent: " + why));
    }

    void finish(int status, String json) {
      Answer got = new Answer(json, sent);
      boolean isAnswer = json.contains("\"state\"") || json.contains("\"writer\"");
      if (status == 204 || (status == 200 && isAnswer)) {
        answer.complete(got);
      } else if (got.text("reason") != null) {
        answer.completeExceptionally(failure(status, got.text("reason")));
      } else if (got.text("error") != null) {
        String message = got.text("error") + " (" + got.text("hint") + ")";
        answer.completeExceptionally(failure(status, message));
      } else {
        String message = "the response is not from the lock API";
        answer.completeExceptionally(new LockException(status, message));
      }
    }
  }

  /**
   * The connections to all agents, and the thread that serves them. The JDK's HTTP client cannot use
   * a Unix socket.
   */
  private static final class Connections {
    static final Connections SHARED = new Connections();

    private final Selector selector;
    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();
    private final Map<SocketAddress, Deque<Connection>> idle = new HashMap<>();
    private final ByteBuffer buffer = ByteBuffer.allocateDirect(8192);

    private Connections() {
      try {
        selector = Selector.open();
      } catch (IOException error) {
        throw new UncheckedIOException(error);
      }
      daemon(this::run, "rm-lock-connections").start();
    }

    void send(SocketAddress address, Exchange exchange) {
      execute(
          () -> {
            Connection connection = take(address);
            exchange.answer.exceptionally(
                error -> {
                  execute(() -> connection.abandon(exchange));
                  return null;
                });
            connection.exchange = exchange;
            connection.advance();
          });
    }

    private void execute(Runnable task) {
      tasks.add(task);
      selector.wakeup();
    }

    private Connection take(SocketAddress address) {
      Deque<Connection> pool = idle.computeIfAbsent(address, unused -> new ArrayDeque<>());
      while (!pool.isEmpty() && !pool.peek().channel.isOpen()) {
        pool.pop();
      }
      return pool.isEmpty() ? new Connection(address) : pool.pop();
    }

    private void run() {
      while (true) {
        try {
          selector.select(key -> ((Connection) key.attachment()).advance());
        } catch (IOException error) {
          throw new UncheckedIOException(error);
        }

        // New tasks wait for the next turn, so that they cannot delay the responses indefinitely.
        for (int count = tasks.size(); count > 0; count--) {
          tasks.remove().run();
        }
      }
    }

    /** One HTTP/1.1 connection. Only the thread of {@link Connections} uses it. */
    private final class Connection {
      private static final int RESPONSE_BYTES_MAX = 1 << 20;
      private static final Pattern LENGTH = Pattern.compile("(?im)^content-length: *(\\d+)");
      private static final Pattern CLOSES = Pattern.compile("(?im)^connection: *close");

      private final SocketAddress address;
      private final ByteArrayOutputStream received = new ByteArrayOutputStream();
      private SocketChannel channel;
      /** The exchange in progress, or null while the connection is idle. */
      private Exchange exchange;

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
        } catch (IOException | RuntimeException error) {
          Exchange failed = exchange;
          abandon(failed);
          if (failed != null) {
            failed.fail(error.toString());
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
        if (CLOSES.matcher(head).find()) {
          abandon(finished);
        } else {
          exchange = null;
          received.reset();
          idle.get(address).push(this);
        }
        finished.finish(status, json);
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

  private static LockException failure(int status, String message) {
    return switch (status) {
      case 409 -> new BusyException(message);
      case 410 -> new LostException(message);
      case 0, 429, 503 -> new UnavailableException(status, message);
      default -> new LockException(status, message);
    };
  }

  private static LockException cause(Throwable error) {
    return (LockException) (error instanceof CompletionException ? error.getCause() : error);
  }

  private static Answer await(CompletableFuture<Answer> call)
      throws LockException, InterruptedException {
    try {
      return call.get();
    } catch (ExecutionException error) {
      // A new exception has the stack trace of this thread.
      LockException cause = cause(error.getCause());
      throw cause.isRetryable()
          ? failure(cause.status, cause.getMessage())
          : new LockException(cause.status, cause.getMessage());
    } finally {
      call.cancel(false);
    }
  }

  private static Future<?> schedule(long delay, Runnable task) {
    return TIMERS.schedule(task, delay, TimeUnit.NANOSECONDS);
  }

  private static Thread daemon(Runnable task, String name) {
    Thread thread = new Thread(task, name);
    thread.setDaemon(true);
    return thread;
  }

  /** Returns the pause after some failures, which leaves time for more attempts within left. */
  private static long backoff(int failures, long left) {
    return clamp(left / 4, PAUSE / 5, PAUSE << (Math.min(failures, 5) - 1));
  }

  private static long now() {
    return System.nanoTime() - START;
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

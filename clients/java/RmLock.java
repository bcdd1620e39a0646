import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * A lock that is held through the HTTP API of the host's rm agent. Copy this file into your project.
 * It needs Java 17 or later. A daemon thread renews the lock until you close it.
 */
public final class RmLock implements AutoCloseable {
  /** The delay before a retry, and before the first renewal. A brief hold needs no renewal. */
  private static final long PAUSE_MS = 50;
  /** The time beyond its timeout in which a working agent decides a request. */
  private static final long ANSWER_MS = 3000;

  private static final HttpClient CLIENT =
      HttpClient.newBuilder()
          .version(HttpClient.Version.HTTP_1_1)
          .proxy(HttpClient.Builder.NO_PROXY)
          .build();
  private static final Executor THREADS =
      Executors.newCachedThreadPool(
          task -> {
            Thread thread = new Thread(task, "rm-lock");
            thread.setDaemon(true);
            return thread;
          });

  /** A refusal or a loss. The status is 409 if the lock is busy, and 410 if it was lost. */
  public static final class LockException extends IOException {
    private static final long serialVersionUID = 1;
    public final int status;

    LockException(int status, String message) {
      super(message);
      this.status = status;
    }
  }

  /** A request, which by default waits for a write lock without a limit. */
  public static final class Request {
    private String fields;
    private Duration lease = Duration.ofSeconds(10);
    private Duration timeout;

    public Request(String name) {
      fields = "\"name\":" + quote(name);
    }

    /** Selects a declared lock type, "path" or "dlm". */
    public Request type(String type) {
      return add("type", quote(type));
    }

    /** Selects "read", "write" or a mode of the type. */
    public Request mode(String mode) {
      return add("mode", quote(mode));
    }

    /** Sets a description for operators and followers. */
    public Request label(String label) {
      return add("label", quote(label));
    }

    /** Limits the wait. With zero, the request waits for no holder. */
    public Request timeout(Duration timeout) {
      this.timeout = timeout;
      return this;
    }

    /** Sets how long a crash of this process blocks the lock. */
    public Request lease(Duration lease) {
      this.lease = lease;
      return this;
    }

    private Request add(String field, Object value) {
      fields += ",\"" + field + "\":" + value;
      return this;
    }

    /** Waits for the lock at an agent such as "http://127.0.0.1:7690". An interrupt withdraws it. */
    public RmLock acquire(String agent) throws IOException, InterruptedException {
      if (!agent.startsWith("http://")) {
        throw new IllegalArgumentException("the agent " + agent + " is not an http:// URL");
      }
      for (long started = System.nanoTime(); ; Thread.sleep(PAUSE_MS)) {
        long elapsedMs = (System.nanoTime() - started) / 1_000_000;
        Long leftMs = timeout == null ? null : Math.max(0, timeout.toMillis() - elapsedMs);
        try {
          return request(agent.replaceAll("/+$", "") + "/v1/holds/" + UUID.randomUUID(), leftMs);
        } catch (LockException error) {
          // A restarted agent has forgotten the request, so make a new one.
          if (error.status != 410) {
            throw error;
          }
        }
      }
    }

    private RmLock request(String url, Long timeoutMs) throws IOException, InterruptedException {
      long leaseMs = lease.toMillis();
      String put = "{" + fields + ",\"lease_ms\":" + leaseMs + ",\"timeout_ms\":" + timeoutMs + "}";
      long patienceMs = timeoutMs == null ? leaseMs : Math.min(leaseMs, timeoutMs + ANSWER_MS);
      Duration limit = Duration.ofMillis(Math.min(leaseMs / 2, patienceMs));
      try {
        boolean isQueued = false;
        for (long heard = System.nanoTime(); ; ) {
          try {
            Answer answer =
                isQueued
                    ? call("POST", url + "/renew", "{\"known\":\"waiting\"}", limit)
                    : call("PUT", url, put, limit);
            heard = System.nanoTime();
            if (answer.deadline - heard > 0) {
              return new RmLock(url, answer);
            }
            isQueued = true;
          } catch (LockException error) {
            throw error;
          } catch (IOException error) {
            if (System.nanoTime() - heard > patienceMs * 1_000_000) {
              delete(url);
              throw new IOException("no answer from the agent at " + url, error);
            }
            Thread.sleep(PAUSE_MS);
          }
        }
      } catch (InterruptedException interrupt) {
        delete(url);
        throw interrupt;
      }
    }
  }

  private record Answer(long fence, long deadline) {}

  private final String url;
  private final long fence;
  /** Completes with the loss, or with null after the release. */
  private final CompletableFuture<LockException> ended = new CompletableFuture<>();

  private long deadline;

  private RmLock(String url, Answer answer) {
    this.url = url;
    fence = answer.fence;
    deadline = answer.deadline;
    expire();
    CompletableFuture.delayedExecutor(PAUSE_MS, TimeUnit.MILLISECONDS, THREADS).execute(this::renew);
  }

  /** Returns the fencing token. Compare tokens with {@link Long#compareUnsigned}. */
  public long fence() {
    return fence;
  }

  /** Returns how long the lock stays held without a renewal, or zero if it has ended. */
  public synchronized Duration validFor() {
    return Duration.ofNanos(ended.isDone() ? 0 : Math.max(0, deadline - System.nanoTime()));
  }

  /** Returns a future that completes with the reason if the lock is lost, or with null on close. */
  public CompletableFuture<LockException> ended() {
    return ended.thenApplyAsync(loss -> loss, THREADS);
  }

  /** Releases the lock. Stop working first. Throws if the lock had been lost. */
  @Override
  public void close() throws LockException {
    expire();
    ended.complete(null);
    LockException reported = delete(url);
    LockException loss = ended.join() != null ? ended.join() : reported;
    if (loss != null) {
      throw new LockException(410, loss.getMessage());
    }
  }

  /** Ends the hold at its deadline, even if a renewal is stuck. */
  private void expire() {
    long left = validFor().toNanos();
    if (left > 0) {
      CompletableFuture.delayedExecutor(left, TimeUnit.NANOSECONDS, THREADS).execute(this::expire);
    } else if (!ended.isDone()) {
      ended.complete(new LockException(410, "the lock was not renewed in time"));
    }
  }

  private void renew() {
    String body = "{\"known\":\"held\"}";
    for (long left; (left = validFor().toNanos()) > 0; ) {
      try {
        Answer answer = call("POST", url + "/renew", body, Duration.ofNanos(left - left / 4));
        if (answer.fence != fence) {
          throw new LockException(410, "the token has changed");
        }
        extend(answer.deadline);
        body = "{\"known\":\"held\"}";
      } catch (LockException loss) {
        ended.complete(loss);
      } catch (IOException | InterruptedException error) {
        body = "{}";
        LockSupport.parkNanos(PAUSE_MS * 1_000_000);
      }
    }
  }

  private synchronized void extend(long until) {
    if (!validFor().isZero() && until - deadline > 0) {
      deadline = until;
    }
  }

  /** Returns the loss that the agent reports. If it does not answer, the lease frees the lock. */
  private static LockException delete(String url) {
    boolean isInterrupted = Thread.interrupted();
    try {
      call("DELETE", url, "", Duration.ofSeconds(1));
    } catch (IOException | InterruptedException error) {
      isInterrupted |= error instanceof InterruptedException;
      return error instanceof LockException loss ? loss : null;
    } finally {
      if (isInterrupted) {
        Thread.currentThread().interrupt();
      }
    }
    return null;
  }

  private static Answer call(String method, String url, String body, Duration timeout)
      throws IOException, InterruptedException {
    HttpRequest request =
        HttpRequest.newBuilder(URI.create(url))
            .header("Content-Type", "application/json")
            .method(method, HttpRequest.BodyPublishers.ofString(body))
            .timeout(timeout)
            .build();
    long sent = System.nanoTime(); // The validity counts from before the request.
    HttpResponse<String> response = CLIENT.send(request, HttpResponse.BodyHandlers.ofString());
    int status = response.statusCode();
    String text = response.body().strip();
    if (status != 204 && (status != 200 || !text.contains("\"state\""))) {
      throw new LockException(status, text);
    }
    return new Answer(number(text, "fence"), sent + number(text, "valid_ms") * 1_000_000);
  }

  private static long number(String json, String field) {
    Matcher found = Pattern.compile("\"" + field + "\":\\s*\"?(\\d+)").matcher(json);
    return found.find() ? Long.parseUnsignedLong(found.group(1)) : 0;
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

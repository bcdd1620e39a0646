import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Random;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** A participant of conftest.py, which describes its commands and its output. */
public final class Contender {
  private final String address;
  private final String name;
  private final Map<String, String> settings = new HashMap<>();

  private Contender(String[] arguments) {
    address = arguments[1];
    name = arguments[2];
    for (String argument : List.of(arguments).subList(3, arguments.length)) {
      settings.put(argument.split("=")[0], argument.split("=")[1]);
    }
  }

  public static void main(String[] arguments) {
    Contender contender = new Contender(arguments);
    String outcome = "released";
    try {
      switch (arguments[0]) {
        case "contend" -> contender.contend();
        case "follow" -> contender.follow();
        case "many" -> contender.many();
        case "writer" -> contender.writer();
        default -> contender.request(arguments[0]);
      }
    } catch (RmLock.BusyException busy) {
      outcome = "busy";
    } catch (RmLock.LostException loss) {
      outcome = "lost";
    } catch (RmLock.LockException error) {
      outcome = error.isRetryable() ? "unavailable" : "refused " + error;
    } catch (IOException silence) {
      outcome = "unavailable";
    } catch (IllegalArgumentException error) {
      outcome = "refused " + error;
    } catch (InterruptedException interrupt) {
      outcome = "canceled";
    }
    System.out.println(outcome);
  }

  private Duration duration(String key) {
    return Duration.ofNanos((long) (Double.parseDouble(settings.get(key)) * 1e6));
  }

  private RmLock.Client client() {
    return address.isEmpty() ? new RmLock.Client() : new RmLock.Client(address);
  }

  private RmLock acquire(RmLock.Request request) throws IOException, InterruptedException {
    boolean usesFunction = "function".equals(settings.get("api"));
    return usesFunction ? request.acquire(address) : client().acquire(request);
  }

  private List<String> listed(String name, String mode) {
    String suffixes = settings.getOrDefault(mode, "");
    return suffixes.chars().mapToObj(suffix -> name + (char) suffix).toList();
  }

  private RmLock.Request target(String name) {
    if (settings.containsKey("capacity")) {
      long capacity = Long.parseLong(settings.get("capacity"));
      RmLock.Request request = RmLock.Request.semaphore(name, capacity);
      String units = settings.get("units");
      return units == null ? request : request.units(Long.parseLong(units));
    } else if (settings.containsKey("write")) {
      return RmLock.Request.all(listed(name, "read"), listed(name, "write"));
    } else if (settings.containsKey("type")) {
      return new RmLock.Request(name).type(settings.get("type"));
    }
    return new RmLock.Request(name).mode(settings.getOrDefault("mode", "write"));
  }

  private String tokens(RmLock lock) {
    if (settings.containsKey("type")) {
      return lock.pathFences().stream()
          .map(fence -> fence.path() + " " + fence.token() + " " + fence.isAncestor())
          .collect(Collectors.joining(" ", lock.fence() + " ", ""));
    } else if (!settings.containsKey("write")) {
      return String.valueOf(lock.fence());
    }
    return Stream.concat(listed(name, "read").stream(), listed(name, "write").stream())
        .map(listed -> String.valueOf(lock.fences().get(listed)))
        .collect(Collectors.joining(" "));
  }

  private RmLock acquireFor(String command, RmLock.Request request)
      throws IOException, InterruptedException {
    long started = System.nanoTime();
    try {
      return acquire(request);
    } finally {
      if (command.equals("timed")) {
        System.out.println((System.nanoTime() - started) / 1_000_000);
        told().join();
      }
    }
  }

  private static void watch(CompletableFuture<?> ended) {
    long valid = 0;
    for (long before = System.nanoTime(); !ended.isDone(); before = System.nanoTime()) {
      valid = before;
    }
    System.out.println(valid);
  }

  private void request(String command) throws IOException, InterruptedException {
    RmLock.Request request = target(name + (settings.containsKey("name") ? "\ud800" : ""));
    request.releaseOnExit(command.equals("exit"));
    request.standby(settings.containsKey("standby"));
    if (!settings.containsKey("label")) {
      request.label("replaced").label(name);
    }
    if (settings.containsKey("max_hold_ms")) {
      request.maxHold(duration("max_hold_ms"));
    }
    if (settings.containsKey("lease_ms")) {
      request.lease(duration("lease_ms"));
    }
    if (settings.containsKey("timeout_ms")) {
      request.timeout(duration("timeout_ms"));
    }
    if (settings.containsKey("cancel_ms")) {
      CompletableFuture.delayedExecutor(duration("cancel_ms").toMillis(), TimeUnit.MILLISECONDS)
          .execute(Thread.currentThread()::interrupt);
    }

    try (RmLock lock = acquireFor(command, request)) {
      CompletableFuture<RmLock.LockException> ended = lock.ended();
      System.out.println("held " + tokens(lock));
      if (command.equals("exit")) {
        System.exit(0);
      } else if (command.equals("watch")) {
        watch(ended);
      } else if (command.equals("overstay")) {
        ended.join();
        System.out.println("ended");
        told().join();
      } else if (command.equals("hold")) {
        CompletableFuture.anyOf(ended, told()).join();
      }
    }
  }

  private static CompletableFuture<Void> told() {
    CompletableFuture<Void> told = new CompletableFuture<>();
    Thread reader =
        new Thread(
            () -> {
              new Scanner(System.in).hasNextLine();
              told.complete(null);
            });
    reader.setDaemon(true);
    reader.start();
    return told;
  }

  private static void print(Optional<RmLock.Writer> writer) {
    System.out.println(writer.map(found -> found.fence() + " " + found.label()).orElse("none"));
  }

  private void writer() throws IOException, InterruptedException {
    for (int query = 0; query < 3; query++) {
      print(client().writer(name));
    }
  }

  private void follow() throws IOException, InterruptedException {
    client().follow(name, Contender::print);
  }

  private void many() throws IOException, InterruptedException {
    List<RmLock> locks = new ArrayList<>();
    while (locks.size() < Integer.parseInt(settings.get("count"))) {
      locks.add(acquire(new RmLock.Request(name + locks.size())));
    }
    System.out.println("held " + locks.size());
    told().join();

    System.out.println("kept " + locks.parallelStream().filter(Contender::wasKept).count());
  }

  private static boolean wasKept(RmLock lock) {
    try {
      lock.close();
      return true;
    } catch (RmLock.LockException error) {
      return false;
    }
  }

  private void contend() throws InterruptedException {
    for (Random random = new Random(); ; ) {
      String mode = random.nextBoolean() ? "read" : "write";
      RmLock.Request request = new RmLock.Request(name).mode(mode).lease(Duration.ofSeconds(1));
      try (RmLock lock = acquire(request)) {
        int rounds = new int[] {1, 2, 3, 4, 5, 60}[random.nextInt(6)];
        for (; rounds > 0 && !lock.validFor().isZero(); rounds--) {
          long now = System.nanoTime();
          System.out.println(
              "held " + mode + " " + lock.fence() + " " + now + " " + lock.validFor().toNanos());
          Thread.sleep(5);
        }
        System.out.println("end " + System.nanoTime());
      } catch (IOException error) {
        Thread.sleep(20);
      }
    }
  }
}

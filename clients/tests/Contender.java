import java.io.IOException;
import java.time.Duration;
import java.util.Random;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/** A participant of test_clients.py, which describes its commands and its output. */
public final class Contender {
  public static void main(String[] arguments) throws Exception {
    String command = arguments[0];
    while (command.equals("contend")) {
      contend(arguments[1], arguments[2], new Random());
    }
    String name = command.equals("malformed") ? arguments[2] + "\ud800" : arguments[2];
    RmLock.Request request = new RmLock.Request(name).label(arguments[2]);
    request.lease(Duration.ofSeconds(2));
    if (command.equals("try")) {
      request.timeout(Duration.ZERO);
    } else if (command.equals("cancel")) {
      Thread main = Thread.currentThread();
      CompletableFuture.delayedExecutor(1, TimeUnit.SECONDS).execute(main::interrupt);
    }
    String outcome = "released";
    try (RmLock lock = request.acquire(arguments[1])) {
      System.out.println("held " + lock.fence());
      if (command.equals("hold")) {
        lock.ended().join();
      }
    } catch (RmLock.LockException error) {
      outcome = error.status == 409 ? "busy" : error.status == 410 ? "lost" : "error " + error;
    } catch (InterruptedException interrupt) {
      outcome = "canceled";
    }
    System.out.println(outcome);
  }

  private static void contend(String agent, String name, Random random) throws Exception {
    String mode = random.nextBoolean() ? "read" : "write";
    RmLock.Request request = new RmLock.Request(name).mode(mode).lease(Duration.ofSeconds(1));
    try (RmLock lock = request.acquire(agent)) {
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

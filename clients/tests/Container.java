import java.lang.management.ManagementFactory;
import java.lang.ref.WeakReference;
import java.net.URL;
import java.net.URLClassLoader;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/** The programs of test_java.py, which treat the client as an application server does. */
public final class Container {
  private static Object[] rows;

  private Container() {}

  public static void main(String[] arguments) throws Exception {
    switch (arguments[0]) {
      case "memory" -> exhaustMemory();
      case "redeploy" -> redeploy();
      case "idle" -> resumeAfterIdleTime();
      default -> interrupt();
    }
  }

  private static List<Thread> clientThreads() {
    var threads = Thread.getAllStackTraces().keySet().stream();
    return threads.filter(thread -> thread.getName().startsWith("rm-lock")).toList();
  }

  private static void awaitClientThreads() throws InterruptedException {
    for (Thread thread : clientThreads()) {
      thread.join();
    }
  }

  /** Keeps the heap full while a renewal is answered, and then uses an old and a new lock. */
  private static void exhaustMemory() throws Exception {
    RmLock.Client client = new RmLock.Client();
    try (RmLock lock = client.acquire("old")) {
      Thread.sleep(300);
      fillHeapFor(2_500);
      client.acquire(new RmLock.Request("new").timeout(Duration.ofSeconds(10))).close();

      // Only a renewal can make the validity rise.
      for (Duration before = lock.validFor(); lock.validFor().compareTo(before) <= 0; ) {
        before = lock.validFor();
        if (before.isZero()) {
          throw new AssertionError("the lock was lost");
        }
        Thread.sleep(100);
      }
    }
    System.out.println("kept");
  }

  private static void fillHeapFor(long milliseconds) throws InterruptedException {
    try {
      while (true) {
        rows = new Object[] {rows};
      }
    } catch (OutOfMemoryError full) {
      Thread.sleep(milliseconds);
    } finally {
      rows = null;
    }
  }

  private static void redeploy() throws Exception {
    WeakReference<ClassLoader> loader = deploy();
    awaitClientThreads();
    while (loader.get() != null) {
      System.gc();
      Thread.sleep(100);
    }
    System.out.println("collected");
  }

  /** Uses a lock and a callback from a new class loader, and closes that loader. */
  private static WeakReference<ClassLoader> deploy() throws Exception {
    URL[] path = {Container.class.getProtectionDomain().getCodeSource().getLocation()};
    try (URLClassLoader loader = new URLClassLoader(path, ClassLoader.getPlatformClassLoader())) {
      Class<?> type = loader.loadClass("RmLock$Client");
      Object client = type.getConstructor().newInstance();
      Object lock = type.getMethod("acquire", String.class).invoke(client, "job");
      var ended = (CompletableFuture<?>) lock.getClass().getMethod("ended").invoke(lock);
      ((AutoCloseable) lock).close();
      ended.join();
      return new WeakReference<>(loader);
    }
  }

  private static void resumeAfterIdleTime() throws Exception {
    RmLock.Client client = new RmLock.Client();
    client.acquire("job").close();
    awaitClientThreads();
    client.acquire("job").close();
    System.out.println("released");
  }

  /** Prints the milliseconds of CPU time that the thread uses in one lease after an interrupt. */
  private static void interrupt() throws Exception {
    RmLock.Request request = new RmLock.Request("job").lease(Duration.ofSeconds(2));
    RmLock lock = new RmLock.Client().acquire(request);
    Thread thread = clientThreads().get(0);
    var clock = ManagementFactory.getThreadMXBean();

    long before = clock.getThreadCpuTime(thread.getId());
    thread.interrupt();
    Thread.sleep(2_500);
    System.out.println((clock.getThreadCpuTime(thread.getId()) - before) / 1_000_000);
    lock.close();
  }
}

// Every call of spymemcached by the binary protocol, through each node in turn: written through one, read through the next.
// java SpyCalls calls|flush ADDRESS ADDRESS ADDRESS; what it prints is told in script.py. It logs in as MEMCACHE_USERNAME, where that
// is told.

import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import java.util.logging.Level;
import java.util.logging.Logger;

import net.spy.memcached.AddrUtil;
import net.spy.memcached.CASResponse;
import net.spy.memcached.CASValue;
import net.spy.memcached.ConnectionFactoryBuilder;
import net.spy.memcached.MemcachedClient;
import net.spy.memcached.auth.AuthDescriptor;

public class SpyCalls {
  private static final int HUNDRED = 100;
  private static final Set<String> called = new HashSet<>();
  private static int checks;
  private static boolean failed;
  private static String where = "";

  private interface Story {
    void tell(MemcachedClient writer, MemcachedClient reader, Function<String, String> key) throws Exception;
  }

  private static void fail(String text) {
    failed = true;
    System.out.println(("FAIL " + where + text).replace("\n", " | "));
  }

  /** `call` is the method that answered, and may have more words behind it. */
  private static void same(String call, Object found, Object wanted) {
    checks++;
    called.add(call.split(" ")[0]);
    if (!Objects.equals(found, wanted)) {
      String text = String.valueOf(found);
      fail(call + ": " + text.substring(0, Math.min(200, text.length())) + ", not " + wanted);
    }
  }

  private static MemcachedClient connect(String addresses) throws Exception {
    ConnectionFactoryBuilder factory = new ConnectionFactoryBuilder()
        .setProtocol(ConnectionFactoryBuilder.Protocol.BINARY).setOpTimeout(10_000).setDaemon(true);
    String user = System.getenv("MEMCACHE_USERNAME");
    if (user != null) {
      // It logs in by CRAM-MD5.
      factory.setAuthDescriptor(AuthDescriptor.typical(user, System.getenv("MEMCACHE_PASSWORD")));
    }
    return new MemcachedClient(factory.build(), AddrUtil.getAddresses(addresses));
  }

  private static void storage(MemcachedClient writer, MemcachedClient reader, Function<String, String> key) throws Exception {
    Map<String, Object> values = new LinkedHashMap<>();
    values.put("text", "schön");
    values.put("empty", "");
    values.put("number", 1L << 40);
    values.put("list", new ArrayList<>(List.of(1, "x")));
    values.put("large", "large ".repeat(150_000));
    for (Map.Entry<String, Object> one : values.entrySet()) {
      same("set " + one.getKey(), writer.set(key.apply(one.getKey()), 0, one.getValue()).get(), true);
      same("get " + one.getKey(), reader.get(key.apply(one.getKey())), one.getValue());
    }
    String name = key.apply("add"), missing = key.apply("missing");
    same("get of nothing", reader.get(missing), null);
    same("add", writer.add(name, 0, "1").get(), true);
    same("add again", reader.add(name, 0, "2").get(), false);
    same("replace", reader.replace(name, 0, "3").get(), true);
    same("replace of nothing", writer.replace(missing, 0, "3").get(), false);
    same("append", writer.append(name, "4").get(), true);
    same("append to nothing", writer.append(missing, "4").get(), false);
    same("prepend", reader.prepend(name, "2").get(), true);
    same("get them all", writer.get(name), "234");
    same("delete", writer.delete(name).get(), true);
    same("delete again", writer.delete(name).get(), false);
  }

  /** The client makes one request of gets that wait for each other: its answers come in another way. */
  private static void many(MemcachedClient writer, MemcachedClient reader, Function<String, String> key) throws Exception {
    Map<String, Object> values = new LinkedHashMap<>();
    List<Future<Boolean>> stored = new ArrayList<>();
    for (int number = 0; number < HUNDRED; number++) {
      values.put(key.apply("many-" + number), number);
      stored.add(writer.set(key.apply("many-" + number), 100, number));
    }
    for (Future<Boolean> one : stored) {
      same("set of many", one.get(), true);
    }
    List<String> names = new ArrayList<>(values.keySet());
    names.add(key.apply("missing"));
    same("getBulk", reader.getBulk(names), values);
    List<Future<Object>> found = new ArrayList<>();
    for (String name : names) {
      found.add(reader.asyncGet(name));
    }
    for (int number = 0; number < HUNDRED; number++) {
      same("asyncGet", found.get(number).get(), number);
    }
    same("asyncGet of nothing", found.get(HUNDRED).get(), null);
  }

  private static void compareAndSwap(MemcachedClient writer, MemcachedClient reader, Function<String, String> key)
      throws Exception {
    String name = key.apply("cas"), missing = key.apply("missing");
    writer.set(name, 0, "a").get();
    CASValue<Object> found = reader.gets(name);
    same("gets", found.getValue(), "a");
    same("gets of nothing", reader.gets(missing), null);
    same("cas", writer.cas(name, found.getCas(), "b"), CASResponse.OK);
    same("cas again", reader.cas(name, found.getCas(), "c"), CASResponse.EXISTS);
    same("cas of nothing", reader.cas(missing, 1, "c"), CASResponse.NOT_FOUND);
    same("delete with an old token", writer.delete(name, found.getCas()).get(), false);
    same("delete with a token", writer.delete(name, reader.gets(name).getCas()).get(), true);
  }

  private static void counters(MemcachedClient writer, MemcachedClient reader, Function<String, String> key) throws Exception {
    String name = key.apply("n");
    writer.delete(name).get();
    same("incr of nothing", writer.incr(name, 1), -1L);
    same("incr from 10", writer.incr(name, 1, 10), 10L);
    same("incr", reader.incr(name, 5), 15L);
    same("decr", reader.decr(name, 7), 8L);
    same("decr below zero", writer.decr(name, 100, 10, 60), 0L);
  }

  private static void expiry(MemcachedClient writer, MemcachedClient reader, Function<String, String> key) throws Exception {
    same("set for a second", writer.set(key.apply("short"), 1, "x").get(), true);
    same("set for a hundred", writer.set(key.apply("kept"), 100, "x").get(), true);
    same("touch", reader.touch(key.apply("kept"), 1000).get(), true);
    same("touch of nothing", reader.touch(key.apply("missing"), 1000).get(), false);
    same("getAndTouch", writer.getAndTouch(key.apply("kept"), 500).getValue(), "x");
    same("getAndTouch of nothing", writer.getAndTouch(key.apply("missing"), 500), null);
  }

  private static void expired(MemcachedClient writer, MemcachedClient reader, Function<String, String> key) {
    same("get after more than a second", reader.get(key.apply("short")), null);
    same("get what is kept", reader.get(key.apply("kept")), "x");
  }

  private static void statistics(MemcachedClient writer, MemcachedClient reader, Function<String, String> key) {
    Map<String, String> told = writer.getStats().values().iterator().next();
    same("getStats", told.keySet().containsAll(List.of("pid", "uptime", "version", "curr_items", "cmd_get")), true);
    same("getStats settings", writer.getStats("settings").values().iterator().next().containsKey("maxbytes"), true);
    same("getVersions", writer.getVersions().values().iterator().next().matches("\\d+\\.\\d+\\.\\d+"), true);
    same("get behind them", writer.get(key.apply("missing")), null);
  }

  private static void flush(MemcachedClient writer, MemcachedClient reader, Function<String, String> key) throws Exception {
    writer.set(key.apply("flushed"), 0, "x").get();
    same("flush", reader.flush().get(), true);
    same("get what was flushed", writer.get(key.apply("flushed")), null);
  }

  private static void tell(String[] addresses, Map<String, Story> stories) throws Exception {
    for (Map.Entry<String, Story> story : stories.entrySet()) {
      for (int at = 0; at < addresses.length; at++) {
        String prefix = "spy-" + at + "-";
        where = "n" + (at + 1) + ": ";
        MemcachedClient writer = connect(addresses[at]), reader = connect(addresses[(at + 1) % addresses.length]);
        try {
          story.getValue().tell(writer, reader, name -> prefix + name);
        } catch (Exception error) {
          fail(story.getKey() + " ends: " + error);
        }
        writer.shutdown(10, TimeUnit.SECONDS);
        reader.shutdown();
      }
    }
    where = "";
  }

  /** The client's own ring over all nodes; then every node answers for every key. */
  private static void ring(String[] addresses) throws Exception {
    MemcachedClient every = connect(String.join(" ", addresses)), one = connect(addresses[0]);
    List<String> names = new ArrayList<>();
    for (int number = 0; number < HUNDRED; number++) {
      names.add("spy-ring-" + number);
      same("set over all nodes", every.set(names.get(number), 0, number).get(), true);
    }
    same("getBulk of one node", one.getBulk(names).size(), HUNDRED);
    every.shutdown();
    one.shutdown();
  }

  public static void main(String[] arguments) throws Exception {
    Logger.getLogger("net.spy").setLevel(Level.OFF);
    System.setProperty("net.spy.log.LoggerImpl", "net.spy.memcached.compat.log.SunLogger");
    String[] addresses = java.util.Arrays.copyOfRange(arguments, 1, arguments.length);
    if (arguments[0].equals("flush")) {
      tell(addresses, Map.of("flush", SpyCalls::flush));
    } else {
      Map<String, Story> stories = new LinkedHashMap<>();
      stories.put("expiry", SpyCalls::expiry);
      stories.put("storage", SpyCalls::storage);
      stories.put("many", SpyCalls::many);
      stories.put("compareAndSwap", SpyCalls::compareAndSwap);
      stories.put("counters", SpyCalls::counters);
      stories.put("statistics", SpyCalls::statistics);
      tell(addresses, stories);
      ring(addresses);
      Thread.sleep(2100);
      tell(addresses, Map.of("expired", SpyCalls::expired));
    }
    System.out.println("DONE calls=" + called.size() + " checks=" + checks);
    System.exit(failed ? 1 : 0);
  }
}

import io.github.centrifugal.centrifuge.*;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.stream.Collectors;

import static java.nio.charset.StandardCharsets.UTF_8;

/**
 * Subscribes to channels with the Centrifuge SDK for Android and the JVM, and says what happens: a JSON object a line.
 * What it reads and which variables it takes, ../run.sh says.
 */
public class Main {
  public static void main(String[] args) throws Exception {
    Options options = new Options();
    // After a timeout the SDK drops the answers of its old socket but delivers its records, so it would hide a gap.
    options.setTimeout(60_000);
    String tokenFile = System.getenv("SDK_TOKEN");
    if (tokenFile != null) {
      options.setTokenGetter(new ConnectionTokenGetter() {
        @Override public void getConnectionToken(ConnectionTokenEvent event, TokenCallback callback) {
          try {
            callback.Done(null, Files.readString(Path.of(tokenFile)).trim());
          } catch (Exception e) {
            callback.Done(e, "");
          }
        }
      });
    }
    var client = new Client(args[0], options, new EventListener() {
      @Override public void onConnecting(Client client, ConnectingEvent event) {
        say("connecting", "code", event.getCode(), "reason", text(event.getReason()));
      }
      @Override public void onConnected(Client client, ConnectedEvent event) {
        say("connected");
      }
      @Override public void onDisconnected(Client client, DisconnectedEvent event) {
        say("disconnected", "code", event.getCode(), "reason", text(event.getReason()));
      }
      @Override public void onError(Client client, ErrorEvent event) {
        sayError(event.getError());
      }
    });
    var subscriptions = new SubscriptionOptions();
    if (System.getenv("SDK_DATA") != null) {
      subscriptions.setData(System.getenv("SDK_DATA").getBytes(UTF_8));
    }
    for (int i = 1; i < args.length; i++) {
      client.newSubscription(args[i], subscriptions, new Channel()).subscribe();
    }
    client.connect();

    var lines = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String line; (line = lines.readLine()) != null; ) {
      String[] words = (line + "  ").split(" ", 3);
      obey(client, words[0], words[1], words[2].trim());
    }
    client.disconnect();
    client.close(5000);
    System.exit(0); // OkHttp keeps threads for another minute
  }

  static class Channel extends SubscriptionEventListener {
    @Override public void onSubscribing(Subscription sub, SubscribingEvent event) {
      say("subscribing", "channel", text(sub.getChannel()), "code", event.getCode(), "reason", text(event.getReason()));
    }
    @Override public void onSubscribed(Subscription sub, SubscribedEvent event) {
      say("subscribed", "channel", text(sub.getChannel()), "wasRecovering", event.wasRecovering(), "recovered", event.getRecovered());
    }
    @Override public void onPublication(Subscription sub, PublicationEvent event) {
      String tags = event.getTags().entrySet().stream().map((Map.Entry<String, String> tag) -> text(tag.getKey()) + ":" + text(tag.getValue()))
          .collect(Collectors.joining(",", "{", "}"));
      say("publication", "channel", text(sub.getChannel()), "offset", event.getOffset(), "data", json(event.getData()), "tags", tags);
    }
    @Override public void onUnsubscribed(Subscription sub, UnsubscribedEvent event) {
      say("unsubscribed", "channel", text(sub.getChannel()), "code", event.getCode(), "reason", text(event.getReason()));
    }
    @Override public void onError(Subscription sub, SubscriptionErrorEvent event) {
      sayError(event.getError());
    }
  }

  static void obey(Client client, String command, String first, String rest) {
    switch (command) {
      case "connect" -> client.connect();
      case "disconnect" -> client.disconnect();
      case "rpc" -> client.rpc(first, rest.getBytes(UTF_8), (error, answer) -> {
        if (error != null) {
          sayError(error);
        } else if (answer.getError() != null) {
          sayError(answer.getError());
        } else {
          say("rpc", "data", json(answer.getData()));
        }
      });
      case "publish" -> client.publish(first, rest.getBytes(UTF_8), (error, answer) -> {
        if (error != null) {
          sayError(error);
        } else {
          say("publish", "channel", text(first));
        }
      });
      case "history" -> client.history(first, new HistoryOptions.Builder().withLimit(Integer.parseInt(rest)).build(), (error, answer) -> {
        if (error != null) {
          sayError(error);
        } else {
          say("history", "channel", text(first), "data",
              answer.getPublications().stream().map(p -> json(p.getData())).collect(Collectors.joining(",", "[", "]")));
        }
      });
      default -> throw new IllegalArgumentException(command);
    }
  }

  static void sayError(Throwable error) {
    say("error", "code", error instanceof ReplyError answer ? answer.getCode() : 0, "reason", text(String.valueOf(error.getMessage())));
  }

  /** Names and their values in JSON. */
  static synchronized void say(String event, Object... about) {
    var line = new StringBuilder("{\"event\":").append(text(event));
    for (int i = 0; i < about.length; i += 2) {
      line.append(',').append(text((String) about[i])).append(':').append(about[i + 1]);
    }
    System.out.println(line.append('}'));
  }

  static String json(byte[] data) {
    return data.length == 0 ? "null" : new String(data, UTF_8);
  }

  static String text(String s) {
    return '"' + s.replace("\\", "\\\\").replace("\"", "\\\"").replace("\n", "\\n") + '"';
  }
}

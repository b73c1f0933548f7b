import io.github.centrifugal.centrifuge.*;
import java.nio.charset.StandardCharsets;
import java.util.Scanner;
import java.util.function.Consumer;
import java.util.function.Supplier;

/**
 * Live data as an Android app gets it: call start() in onStart of the activity and stop() in onStop. What came in between is
 * delivered after the next start.
 *
 * It runs on the JVM too, where Enter goes to the background and back, and the end of the input ends it:
 * SDK_PROGRAM=examples/LiveData.java testdata/centrifuge/run.sh java ws://127.0.0.1:8080/connection/websocket /prices/EURUSD
 */
public class LiveData {
  private final Client client;

  /** @param show is called on a thread of the SDK: in Android, go on with runOnUiThread. */
  public LiveData(String url, String channel, Supplier<String> token, Consumer<String> show) throws DuplicateSubscriptionException {
    Options options = new Options();
    options.setTimeout(60_000); // after a timeout the SDK may deliver records before it reports a gap
    options.setTokenGetter(new ConnectionTokenGetter() {
      @Override public void getConnectionToken(ConnectionTokenEvent event, TokenCallback done) {
        done.Done(null, token.get()); // asked for at first, before the token expires, and when it was revoked
      }
    });
    client = new Client(url, options, new EventListener() {});
    client.newSubscription(channel, new SubscriptionEventListener() {
      @Override public void onPublication(Subscription sub, PublicationEvent event) {
        show.accept(new String(event.getData(), StandardCharsets.UTF_8));
      }
    }).subscribe();
  }

  public void start() { client.connect(); }
  public void stop() { client.disconnect(); }

  public static void main(String[] args) throws Exception {
    LiveData data = new LiveData(args[0], args[1], () -> "", System.out::println);
    var lines = new Scanner(System.in);
    for (boolean shown = true; ; shown = !shown) {
      if (shown) data.start(); else data.stop();
      if (!lines.hasNextLine()) System.exit(0);
      lines.nextLine();
    }
  }
}

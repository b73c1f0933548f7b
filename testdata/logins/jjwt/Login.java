import io.jsonwebtoken.Jwts;
import io.jsonwebtoken.io.Decoders;
import io.jsonwebtoken.io.Encoders;
import io.jsonwebtoken.security.Keys;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.Date;

/** Signs tokens with a key that is kept as Base64. See ../run.sh. */
public class Login {
  public static void main(String[] args) throws Exception {
    String secret = Encoders.BASE64.encode(Jwts.SIG.HS512.key().build().getEncoded());
    Files.writeString(Path.of(args[0]), secret + "\n");
    var key = Keys.hmacShaKeyFor(Decoders.BASE64.decode(secret));
    Date expiry = Date.from(Instant.now().plusSeconds(3600));
    for (int i = 1; i < args.length; i++) {
      System.out.println(Jwts.builder().subject(args[i]).issuedAt(new Date()).expiration(expiry).signWith(key).compact());
    }
  }
}

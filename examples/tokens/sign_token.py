# Prints a token for alice, signed with TIDEWIRE_AUTH_JWT_SECRET (docs/authentication.md).
import base64, hashlib, hmac, json, os, time

def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=")

def token(user):
    now = int(time.time())
    permissions = {"sub": ["/prices/*", f"/orders/{user}/*"], "pub": ["/chat/*"]}
    claims = {"sub": user, "iat": now, "exp": now + 3600, "tidewire": permissions}
    text = b".".join(encode(json.dumps(part).encode()) for part in ({"alg": "HS256", "typ": "JWT"}, claims))
    key = os.environ["TIDEWIRE_AUTH_JWT_SECRET"].encode()
    return (text + b"." + encode(hmac.digest(key, text, hashlib.sha256))).decode()

print(token("alice"))

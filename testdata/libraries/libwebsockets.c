// libwebsockets 4.1 drops a ping while its pong for an earlier one is unsent.
#include <libwebsockets.h>

#include "app.h"

static void send_request(struct lws *connection) {
  static int is_sent;
  if (is_sent) return;
  is_sent = 1;
  size_t length = strlen(request);
  unsigned char frame[LWS_PRE + length];
  memcpy(frame + LWS_PRE, request, length);
  if (lws_write(connection, frame + LWS_PRE, length, LWS_WRITE_TEXT) < (int)length) fail("send", "the write has failed");
}

static int on_event(struct lws *connection, enum lws_callback_reasons event, void *user, void *data, size_t length) {
  (void)user;
  switch (event) {
    case LWS_CALLBACK_CLIENT_ESTABLISHED:
      lws_callback_on_writable(connection);
      break;
    case LWS_CALLBACK_CLIENT_WRITEABLE:
      send_request(connection);
      break;
    case LWS_CALLBACK_CLIENT_RECEIVE:
      on_text(data, length, lws_is_final_fragment(connection));
      break;
    case LWS_CALLBACK_CLIENT_CONNECTION_ERROR:
      fail("connect", data ? data : "no reason");
      break;
    case LWS_CALLBACK_CLIENT_CLOSED:
      fail("read", "the connection has ended");
      break;
    default:
      break;
  }
  return 0;
}

int main(int argc, char **argv) {
  begin(argc, argv);
  unsetenv("http_proxy");
  lws_set_log_level(LLL_ERR | LLL_WARN, NULL);
  // With a larger buffer than the default of 4 KB, one read often has several pings.
  enum { BUFFER_SIZE = 1 << 16 };
  static const struct lws_protocols protocols[] = {{.name = "app", .callback = on_event, .rx_buffer_size = BUFFER_SIZE}, {.name = NULL}};
  struct lws_context_creation_info options = {.port = CONTEXT_PORT_NO_LISTEN, .protocols = protocols, .uid = -1, .gid = -1};
  options.pt_serv_buf_size = BUFFER_SIZE;
  // Its tables are otherwise as large as the limit of open files, which is a billion in some containers.
  options.fd_limit_per_thread = 16;
  struct lws_context *context = lws_create_context(&options);
  if (!context) fail("start", "no context");
  struct lws_client_connect_info node = {
      .context = context, .address = "127.0.0.1", .port = port, .host = "127.0.0.1", .path = "/ws", .local_protocol_name = "app",
  };
  if (!lws_client_connect_via_info(&node)) fail("connect", "no connection");
  while (lws_service(context, 0) >= 0) {
  }
  fail("read", "the event loop has ended");
}

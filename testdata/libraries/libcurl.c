// libcurl 8.23 keeps a pong until it returns the next data frame.
#include <curl/curl.h>
#include <poll.h>

#include "app.h"

static void check(const char *what, CURLcode code) {
  if (code != CURLE_OK) fail(what, curl_easy_strerror(code));
}

int main(int argc, char **argv) {
  begin(argc, argv);
  char url[64];
  snprintf(url, sizeof url, "ws://127.0.0.1:%d/ws", port);
  CURL *curl = curl_easy_init();
  if (!curl) fail("start", "no handle");
  check("set the URL", curl_easy_setopt(curl, CURLOPT_URL, url));
  check("use no proxy", curl_easy_setopt(curl, CURLOPT_PROXY, ""));
  check("choose WebSocket", curl_easy_setopt(curl, CURLOPT_CONNECT_ONLY, 2L));
  check("connect", curl_easy_perform(curl));
  curl_socket_t socket;
  check("get the socket", curl_easy_getinfo(curl, CURLINFO_ACTIVESOCKET, &socket));
  size_t length;
  check("send", curl_ws_send(curl, request, strlen(request), &length, 0, CURLWS_TEXT));

  for (;;) {
    char part[16384];
    const struct curl_ws_frame *frame;
    CURLcode code = curl_ws_recv(curl, part, sizeof part, &length, &frame);
    if (code == CURLE_AGAIN) {
      poll(&(struct pollfd){.fd = socket, .events = POLLIN}, 1, -1);
      continue;
    }
    check("read", code);
    if (frame->flags & CURLWS_CLOSE) fail("read", "the node has closed the connection");
    if (frame->flags & CURLWS_TEXT) on_text(part, length, frame->bytesleft == 0 && !(frame->flags & CURLWS_CONT));
  }
}

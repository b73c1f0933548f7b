// This is what the programs do with their messages, whichever library reads them. run.sh describes it.
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

// Only so many messages take time, so that a slow program catches up in the end.
enum { SLOW_MESSAGES = 200 };

static int port, work_ms;
static const char *request;
static pthread_mutex_t printing = PTHREAD_MUTEX_INITIALIZER;

static void fail(const char *what, const char *why) {
  fprintf(stderr, "%s: %s\n", what, why);
  _exit(1);
}

static void *exit_at_end_of_input(void *unused) {
  char byte;
  while (read(STDIN_FILENO, &byte, 1) > 0) {
  }
  pthread_mutex_lock(&printing);
  _exit(0);
  return unused;
}

static void begin(int argc, char **argv) {
  if (argc != 4) fail("usage", "PORT REQUEST WORK_MS");
  port = atoi(argv[1]);
  request = argv[2];
  work_ms = atoi(argv[3]);
  pthread_t thread;
  if (pthread_create(&thread, NULL, exit_at_end_of_input, NULL) != 0) fail("start", "no thread");
}

// on_text takes the next part of a message. It prints only whole lines, because the program may exit at any time.
static void on_text(const char *part, size_t length, int is_last) {
  static char line[1 << 16];
  static size_t used;
  static int messages;
  if (used + length >= sizeof line) fail("read", "the message is too long");
  memcpy(line + used, part, length);
  used += length;
  if (!is_last) return;
  line[used++] = '\n';
  pthread_mutex_lock(&printing);
  if (fwrite(line, 1, used, stdout) != used || fflush(stdout) != 0) fail("print", "the output is closed");
  pthread_mutex_unlock(&printing);
  used = 0;
  if (messages++ < SLOW_MESSAGES) usleep(work_ms * 1000);
}

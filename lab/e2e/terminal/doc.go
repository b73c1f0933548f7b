// Package terminal lets tests follow a page as a reader would: in a fresh clone, with a shell for
// each terminal. It works on Unix only.
package terminal

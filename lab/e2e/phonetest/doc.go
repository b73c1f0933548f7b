// Package phonetest tests the clients for phones. Each language has a driver, a program that plays
// an app, and all drivers get the same tests. `make phones` runs them; testdata/phones/README.md
// describes the drivers.
package phonetest

// Package deploytest compares what new users read and run with the code: the docs, the README,
// docker-compose.yml and the Dockerfile. It has only tests.
package deploytest

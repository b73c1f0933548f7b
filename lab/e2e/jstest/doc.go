// Package jstest tests clients/js with real nodes. The client is packed and installed as in an
// application, and runs in a Node.js process. It also tests the types and descriptions that nodes
// publish, with the programs that read them. The package has only tests.
package jstest

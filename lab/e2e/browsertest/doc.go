// Package browsertest tests the demo's page and the console with a real browser. Each file in
// testdata/browser is a scenario. The tests start a demo, put load on it, and run the scenarios
// with Node.js. They leave screenshots in testdata/browser/screenshots.
//
// TIDEWIRE_TEST_BROWSER is the path of the browser; default /usr/bin/chromium-headless-shell, or
// else /usr/bin/chromium. If the browser, Node.js or npm is missing, the tests are skipped and say
// so. They fail instead if the variable has a path or is "required". With "off" they are always
// skipped.
package browsertest

// Package console has the page on the admin port. It shows whether data flows, what apps can
// subscribe to, and why a user lacks a record. [View] and [Catalogue] make the answers for the first
// two. The page is static, needs no build and loads nothing from other addresses. Its
// plain HTML, CSS and JavaScript modules are embedded in the program.
package console

import (
	"embed"
	"io/fs"
	"net/http"
)

//go:embed page
var page embed.FS

// policy limits the page to its own node, and prevents other pages from embedding it. Even if a bug
// put a key or value into the page as markup, no script in it could run.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; " +
	"frame-ancestors 'none'; base-uri 'none'; form-action 'none'"

// Handler serves the page under /console/.
func Handler() http.Handler {
	files, err := fs.Sub(page, "page")
	if err != nil {
		panic(err) // the folder is part of the binary
	}
	server := http.StripPrefix("/console/", http.FileServerFS(files))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cache-Control", "no-store") // after an update the node has another page
		server.ServeHTTP(w, r)
	})
}

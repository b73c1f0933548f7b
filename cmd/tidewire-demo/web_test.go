package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestWebSocketToThePageIsToldThePath(t *testing.T) {
	r, answer := httptest.NewRequest(http.MethodGet, "http://127.0.0.1:8080/", nil), httptest.NewRecorder()
	r.Header.Set("Upgrade", "websocket")
	guard(&options{pagePort: 8080}, http.FileServerFS(pageFiles())).ServeHTTP(answer, r)
	if answer.Code != http.StatusNotFound || !strings.Contains(answer.Body.String(), "/ws?subject=") {
		t.Errorf("%d %.100s", answer.Code, answer.Body)
	}
}

// The README's commands got 404 and 405 from the page's file server after the reader had stopped the node.
func TestAStoppedNodeSaysHowToStartIt(t *testing.T) {
	standIn := newStandIn("n1", newWeb(&nodes{cfg: options{clientPorts: []int{8080}}}))
	for request, isPage := range map[string]bool{
		"GET /": true, "GET /app.js": true, "GET /demo/status": true,
		"POST /publish": false, "GET /state": false, "GET /history": false, "GET /sse": false, "GET /ws": false,
	} {
		method, path, _ := strings.Cut(request, " ")
		r, answer := httptest.NewRequest(method, "http://127.0.0.1:8080"+path, nil), httptest.NewRecorder()
		if path == "/ws" {
			r.Header.Set("Upgrade", "websocket")
		}
		standIn.ServeHTTP(answer, r)
		saysSo := answer.Code == http.StatusServiceUnavailable && strings.Contains(answer.Body.String(), "n1 is stopped: start it again")
		if isPage && answer.Code != http.StatusOK || !isPage && !saysSo {
			t.Errorf("%s: %d %.100s", request, answer.Code, answer.Body)
		}
	}
}

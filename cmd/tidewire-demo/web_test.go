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

// Command openapi prints the API's OpenAPI document without starting a gateway.
package main

import (
	"fmt"
	"net/http/httptest"

	"github.com/isergate/isergate/gateway/api"
)

func main() {
	w := httptest.NewRecorder()
	api.Handler(api.Options{Service: struct{ api.Service }{}}).ServeHTTP(w, httptest.NewRequest("GET", "/v1/openapi.json", nil))
	fmt.Print(w.Body)
}

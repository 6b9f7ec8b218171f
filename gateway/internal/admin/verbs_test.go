package admin

import (
	"reflect"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

// gateway.Node publishes every exported method of Service, so a helper must not be among them.
func TestServiceExportsOnlyVerbs(t *testing.T) {
	service := reflect.TypeFor[*Service]()
	for i := range service.NumMethod() {
		if _, ok := reflect.TypeFor[*api.Client]().MethodByName(service.Method(i).Name); !ok {
			t.Errorf("%s is not a call of the API", service.Method(i).Name)
		}
	}
}

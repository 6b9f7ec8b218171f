package nodecmd

import (
	"reflect"
	"slices"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/baseline"
	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/doctor"
)

// The requests and replies of the API, and the output of commands that work without it.
func TestCompatJSONFields(t *testing.T) {
	t.Chdir("../..") // the records are in cmd/isergate/testdata
	types := []reflect.Type{
		reflect.TypeFor[api.Error](), reflect.TypeFor[api.BucketVolume](), reflect.TypeFor[benchResult](),
		reflect.TypeFor[gateway.Remains](), reflect.TypeFor[gateway.Recovery](), reflect.TypeFor[gateway.PersistencePage](),
		reflect.TypeFor[gateway.CopyResult](), reflect.TypeFor[doctor.Finding](), reflect.TypeFor[gateway.PurgeResult](),
	}
	for m := range reflect.TypeFor[*api.Client]().Methods() {
		types = slices.AppendSeq(slices.AppendSeq(types, m.Type.Ins()), m.Type.Outs())
	}
	var lines []string
	for _, typ := range types {
		if typ.Kind() == reflect.Slice {
			typ = typ.Elem()
		}
		if typ.Kind() == reflect.Struct {
			lines = append(lines, clitest.EncodedFields(typ.Name(), typ, "json")...)
		}
	}
	baseline.Check(t, "json.txt", lines)
}

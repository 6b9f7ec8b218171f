// This program uses a client that TestGeneratedClient generates from a gateway's OpenAPI document
// and puts beside it. Its argument is the gateway's socket.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"

	_ "github.com/oapi-codegen/runtime" // the generated file imports it
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	const target = "iqn.2026-11.com.example:generated"
	dial := func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", os.Args[1]) }
	c := must(NewClientWithResponses("http://localhost", WithHTTPClient(&http.Client{Transport: &http.Transport{DialContext: dial}})))
	ctx := context.Background()

	v := must(c.CreateVolumeWithResponse(ctx, nil, CreateVolume{Name: "v", SizeBytes: 1 << 20})).JSON200
	fmt.Println("create", v.Name, v.State)
	must(c.CreateTargetWithResponse(ctx, nil, CreateTarget{Name: target}))
	lun := must(c.MapLUNWithResponse(ctx, target, nil, MapLUN{Volume: v.Uuid})).JSON200
	fmt.Println("map", lun.Volume, lun.Number)
	fmt.Println("overview", must(c.GetOverviewWithResponse(ctx)).JSON200.Member)

	purge := DeleteVolume{Purge: new(true)}
	refusal := must(c.DeleteVolumeWithResponse(ctx, v.Uuid, nil, purge)).JSONDefault.Error
	fmt.Println(*refusal.Reason, *refusal.Hint)
	must(c.UnmapLUNWithResponse(ctx, target, int(lun.Number), &UnmapLUNParams{Volume: &v.Uuid}))
	for range 2 {
		fmt.Println("delete", must(c.DeleteVolumeWithResponse(ctx, v.Uuid, &DeleteVolumeParams{Idempotent: new(true)}, purge)).StatusCode())
	}
}

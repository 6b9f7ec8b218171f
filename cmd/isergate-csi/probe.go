package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

const probeTimeout = 20 * time.Second

// runProbe asks a running plugin whether it is alive. Unlike an HTTP probe, it needs no port on the
// host's network, where two installations would collide.
func runProbe(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("isergate-csi probe", flag.ExitOnError)
	socket := flags.String("socket", "", "`path` of the CSI socket")
	root := flags.String("host-root", "", "`directory` with the host's file system, which has the socket")
	_ = flags.Parse(args) // exits on an error
	if *socket == "" {
		return errors.New("--socket is required")
	}
	if err := enter(*root); err != nil {
		return err
	}
	conn, err := grpc.NewClient("unix:"+*socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if _, err := csi.NewIdentityClient(conn).Probe(ctx, &csi.ProbeRequest{}); err != nil {
		return fmt.Errorf("the plugin at %s does not answer: %w", *socket, err)
	}
	return nil
}

// Command isergate-csi is the Container Storage Interface driver. docs/hosts/kubernetes.md describes it.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"k8s.io/klog/v2"

	"github.com/isergate/isergate/cmd/isergate-csi/internal/driver"
	"github.com/isergate/isergate/cmd/isergate-csi/internal/host"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/logqueue"
)

// version is set by the linker.
var version string

// stderr keeps a container runtime that does not read the log from blocking calls.
var stderr = logqueue.ForLog(os.Stderr, func(w io.Writer) slog.Handler { return slog.NewTextHandler(w, nil) })

// stopTimeout is how long calls in progress may take after a signal. They can be repeated.
const stopTimeout = 20 * time.Second

var (
	dnsName    = regexp.MustCompile(`^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$`)
	namePrefix = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,31}$`) // leaves room for a hash
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	defer stderr.Flush()
	var err error
	switch args := append(os.Args[1:], ""); args[0] {
	case "controller":
		err = runController(ctx, os.Args[2:])
	case "node":
		err = runNode(ctx, os.Args[2:])
	case "probe":
		err = runProbe(ctx, os.Args[2:])
	case "version":
		fmt.Println(cmp.Or(version, "devel"))
	default:
		fmt.Fprintln(os.Stderr, "usage: isergate-csi controller|node|probe|version [--help]")
		os.Exit(2)
	}
	if err != nil {
		fmt.Fprintln(stderr, "isergate-csi:", err)
		stderr.Flush()
		os.Exit(1)
	}
}

// parse adds the common flags, and returns the plugin and its socket.
func parse(flags *flag.FlagSet, args []string) (*driver.Plugin, string, error) {
	name := flags.String("driver-name", "csi.isergate.io", "name of the driver in Kubernetes")
	socket := flags.String("socket", "", "`path` of the CSI socket")
	keyFile := flags.String("attach-key-file", "", "`file` with the key that the controller and the nodes share")
	var level slog.Level
	flags.TextVar(&level, "log-level", slog.LevelInfo, "debug, info, warn or error")
	_ = flags.Parse(args) // exits on an error
	switch {
	case flags.NArg() > 0:
		return nil, "", fmt.Errorf("unexpected argument %q", flags.Arg(0))
	case *socket == "" || *keyFile == "":
		return nil, "", errors.New("--socket and --attach-key-file are required")
	case !dnsName.MatchString(*name) || len(*name) > 63:
		return nil, "", fmt.Errorf("invalid driver name %q: use a DNS name of up to 63 characters", *name)
	}
	text, err := os.ReadFile(*keyFile)
	if err != nil {
		return nil, "", err
	}
	key, err := driver.NewKey(string(text))
	log := slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: level}))
	klog.SetSlogLogger(log)
	return &driver.Plugin{Name: *name, Version: cmp.Or(version, "devel"), Key: key, Log: log}, *socket, err
}

func checkTransport(transport string) error {
	if !slices.Contains([]string{host.Auto, host.ISER, host.TCP}, transport) {
		return fmt.Errorf("invalid transport %q: use auto, iser or tcp", transport)
	}
	return nil
}

func runController(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("isergate-csi controller", flag.ExitOnError)
	addresses := flags.String("api", "", "API `addresses` of all gateway nodes, separated by commas")
	tokenFile := flags.String("token-file", "", "`file` with the API token; changes take effect without a restart")
	caFile := flags.String("ca-file", "", "`file` with the API's certificate authority (default: the system's)")
	prefix := flags.String("prefix", "k8s-", "prefix of the volume names, as in the token's scope")
	purgeAfter := flags.String("purge-after", "7d", "`duration` for which a deleted volume is kept; 0s purges it at once")
	transport := flags.String("transport", host.Auto, "the nodes' --transport; with iser or tcp, the gateway reports paths that use the other")
	metrics := flags.String("metrics-listen", "", "`address` that serves the health of volumes at /metrics, without authentication (default: none)")
	plugin, socket, err := parse(flags, args)
	if err != nil {
		return err
	}
	if *addresses == "" || *tokenFile == "" {
		return errors.New("--api and --token-file are required")
	}
	if !namePrefix.MatchString(*prefix) {
		return fmt.Errorf("invalid prefix %q: use 1 to 32 letters, digits, dots, underscores and dashes", *prefix)
	}
	err = checkTransport(*transport)
	if err != nil {
		return err
	}
	delay, err := units.ParseDuration(*purgeAfter)
	if err != nil || delay < 0 {
		return fmt.Errorf("invalid --purge-after %q: use a duration such as 7d or 0s", *purgeAfter)
	}
	if text := units.MonthsWarning(*purgeAfter); text != "" {
		plugin.Log.Warn("check --purge-after", "reason", text)
	}
	clients := &clientSource{addresses: strings.Split(*addresses, ","), tokenFile: *tokenFile, caFile: *caFile, log: plugin.Log}
	if err := clients.reload(); err != nil {
		return err
	}
	clients.preflight(ctx, *prefix)
	controller := &driver.Controller{Plugin: plugin, Prefix: *prefix, PurgeAfter: delay, Client: clients.current}
	controller.Transport = *transport
	if *transport == host.Auto {
		controller.Transport = api.NoTransport
	}
	if *metrics != "" {
		listener, err := net.Listen("tcp", *metrics)
		if err != nil {
			return fmt.Errorf("cannot serve metrics: %w", err)
		}
		mux := http.NewServeMux()
		mux.HandleFunc("GET /metrics", controller.ServeMetrics)
		web := &http.Server{Handler: mux, ReadTimeout: time.Minute}
		defer web.Close()
		go func() { plugin.Log.Info("metrics server stopped", "reason", web.Serve(listener)) }()
	}
	server := plugin.NewServer()
	csi.RegisterControllerServer(server, controller)
	csi.RegisterGroupControllerServer(server, controller)
	csi.RegisterSnapshotMetadataServer(server, controller)
	return serve(ctx, plugin.Log, endpoint{socket, server})
}

func runNode(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("isergate-csi node", flag.ExitOnError)
	nameFile := flags.String("initiator-file", "/etc/iscsi/initiatorname.iscsi", "`file` with the initiator name that iscsid uses")
	transport := flags.String("transport", host.Auto, "iser, tcp, or auto: the one that this node has used, or else iSER if a trial succeeds")
	root := flags.String("host-root", "", "`directory` with the host's file system; all paths but the key's are inside it")
	registry := flags.String("registry-dir", "", "kubelet's plugins_registry `directory` (default: do not register)")
	configure := flags.Bool("configure-multipath", true, "write multipathd's settings for the gateway's disks to /etc/multipath")
	trimInterval := flags.String("trim-interval", "1d", "`duration` between trims of a mounted file system; 0s turns them off")
	plugin, socket, err := parse(flags, args)
	if err != nil {
		return err
	}
	err = checkTransport(*transport)
	if err != nil {
		return err
	}
	interval, err := units.ParseDuration(*trimInterval)
	if err != nil || interval != 0 && interval < time.Second {
		return fmt.Errorf("invalid --trim-interval %q: use a duration such as 1d, or 0s", *trimInterval)
	}
	// The host's programs match its daemons and its kernel.
	if err := enter(*root); err != nil {
		return err
	}
	initiator, err := host.ReadInitiator(*nameFile)
	if err != nil {
		return err
	}
	node := &driver.Node{
		Initiator: initiator,
		Plugin:    plugin,
		Host:      host.New(host.Options{Transport: *transport, ExternalConfig: !*configure, Log: plugin.Log}),
		Mounter:   driver.NewMounter(plugin.Log),
		StateDir:  filepath.Join(filepath.Dir(socket), "volumes"),
	}
	if err := os.MkdirAll(node.StateDir, 0o700); err != nil {
		return err
	}
	server := plugin.NewServer()
	csi.RegisterNodeServer(server, node)
	endpoints := []endpoint{{socket, server}}

	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	refused := errors.New("kubelet refused the plugin")
	if *registry != "" {
		registrar := plugin.NewRegistrar(socket, func(reason string) { fail(fmt.Errorf("%w: %s", refused, reason)) })
		endpoints = append(endpoints, endpoint{filepath.Join(*registry, plugin.Name+"-reg.sock"), registrar})
	}
	go node.RepairPaths(ctx)
	if interval > 0 {
		go node.Trim(ctx, interval)
	}
	if err := serve(ctx, plugin.Log, endpoints...); err != nil || !errors.Is(context.Cause(ctx), refused) {
		return err
	}
	return context.Cause(ctx)
}

// enter changes the root directory, unless root is empty.
func enter(root string) error {
	if root == "" {
		return nil
	}
	if err := errors.Join(syscall.Chroot(root), os.Chdir("/")); err != nil {
		return fmt.Errorf("cannot enter %s: %w", root, err)
	}
	return nil
}

type endpoint struct {
	socket string
	server *grpc.Server
}

// serve runs the servers until ctx ends or one of them fails.
func serve(ctx context.Context, log *slog.Logger, endpoints ...endpoint) error {
	failed := make(chan error, len(endpoints))
	for _, e := range endpoints {
		if info, err := os.Lstat(e.socket); err == nil && info.Mode().Type() == fs.ModeSocket {
			_ = os.Remove(e.socket) // left by a crash; Listen reports a failure
		}
		listener, err := net.Listen("unix", e.socket)
		if err != nil {
			return err
		}
		go func() { failed <- e.server.Serve(listener) }()
		log.Info("listening", "socket", e.socket)
	}
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	for _, e := range slices.Backward(endpoints) {
		timer := time.AfterFunc(stopTimeout, e.server.Stop)
		e.server.GracefulStop()
		timer.Stop()
	}
	return nil
}

// Command redoubt-server is one node of a Redoubt cluster. Its command line and its
// configuration file are those of redis-server.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/cmd/redoubt-server/tuning"
	"github.com/redoubtdb/redoubt/cmd/redoubt-server/web"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/collector"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		// The queue does not wait for ever: a supervisor can restart only what has exited.
		stderr := newLogQueue(os.Stderr, formatPairs, func() {})
		fmt.Fprintln(stderr, err)
		stderr.close()
		os.Exit(1)
	}
}

// run is the life of the process; its error is printed and makes the exit status 1.
func run(args []string) error {
	if done, err := printVersionOrHelp(args); done {
		return err
	}
	cfg, notices, err := config.Parse(args, readFile, node.CheckCommands(os.ReadFile), refuse)
	if err != nil {
		return err
	}
	if err := os.Chdir(cfg.Storage.Dir); errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("the directory %q does not exist: make it, or have dir name another one",
			cfg.Storage.Dir)
	} else if err != nil {
		return fmt.Errorf("changing to the directory %q: %w", cfg.Storage.Dir, err)
	}
	format := logFormat(cfg.Process.LogFormat)
	out, closeLog, err := openLog(cfg.Process.LogFile, format)
	if err != nil {
		return err
	}
	defer closeLog()
	level := new(slog.LevelVar)
	level.Set(levelOf(cfg.Process.LogLevel))
	log := newLogger(out, format, level)
	for _, notice := range notices {
		level := slog.LevelWarn
		if notice.Usual {
			level = slog.LevelInfo
		}
		log.Log(context.Background(), level, "directive "+notice.Text, "directives", notice.Names)
	}
	if cfg, err = limitFiles(cfg, log); err != nil {
		return err
	}
	err = advise(serve(cfg, log, level), cfg.Storage.Dir)
	// main prints the error to standard error, which a reader of the log file or of JSON misses.
	if err != nil && (cfg.Process.LogFile != "" || format == formatJSON) {
		log.Error("this node has ended", "error", err)
	}
	return err
}

// advise adds advice to an error about permissions or a read-only file system. It names dir, since
// the path in the error is usually relative.
func advise(err error, dir string) error {
	var file *fs.PathError
	if !errors.As(err, &file) || !os.IsPermission(file) && !errors.Is(file, syscall.EROFS) {
		return err
	}
	return fmt.Errorf("%w: this process runs as user %d, and dir is %s; "+
		"give that user the files, on a disk that can be written", err, os.Geteuid(), dir)
}

// isOutside reports whether a path, which begins at dir if it is relative, leads out of dir.
func isOutside(dir, path string) bool {
	if rel, err := filepath.Rel(dir, path); err == nil {
		path = rel
	}
	return !filepath.IsLocal(path)
}

// leastFiles is how many open files a node needs to start: without any client it has about forty.
const leastFiles = 128

// limitFiles lowers maxclients where the operating system allows too few open files for it. Go has
// raised the soft limit to the hard one already.
func limitFiles(cfg *config.Config, log *slog.Logger) (*config.Config, error) {
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		log.Warn("reading the limit on open files", "error", err)
		return cfg, nil
	}
	if files.Cur < leastFiles {
		return nil, fmt.Errorf("the limit of %d open files (ulimit -n) is too low: "+
			"a node needs %d, and one for each client", files.Cur, leastFiles)
	}
	limited, lowered := cfg.LimitFiles(files.Cur)
	if lowered {
		log.Warn("maxclients has been reduced to compensate for a low limit on open files (ulimit -n)",
			"maxclients", limited.Clients.Max, "requested", cfg.Clients.Max, "files", files.Cur)
	}
	return limited, nil
}

// serve runs the node until a signal, SHUTDOWN or a fault ends it.
func serve(cfg *config.Config, log *slog.Logger, level *slog.LevelVar) error {
	live := config.NewLive(cfg)
	tuner := tuning.Start(live, log)
	signals := newSignals(log)
	defer signals.close()
	defer tuner.Stop()
	live.Subscribe(func(_, now *config.Config) { level.Set(levelOf(now.Process.LogLevel)) })
	source := func() string { return live.Load().Network.BindSource }
	network := bus.TCPNetwork{Source: source, Names: bus.NewNames()}
	defer network.Names.Close()
	if err := node.Probe(network, cfg); err != nil {
		return err
	}
	site, err := web.Open(web.Deps{Config: live, Machine: network, Listen: bus.ListenTCP, Log: log})
	if err != nil {
		return err
	}
	defer site.Close()
	storage, err := persistence.OpenDir(".", cfg.Cluster.ConfigFile, log)
	if err != nil {
		return fmt.Errorf("opening the data directory: %w", err)
	}
	if isOutside(cfg.Storage.Dir, storage.Path()) {
		log.Warn("all data stand beside cluster-config-file, and NOT in dir: "+
			"that disk has to last, and to have room for them", "data", storage.Path())
	}
	// The directory is locked, so no other process is this node. Loading the keys may take minutes.
	if path := cfg.Process.PidFile; path != "" {
		if err := os.WriteFile(path, []byte(strconv.Itoa(os.Getpid())+"\n"), 0o644); err != nil {
			log.Warn("writing the pid file", "error", err)
		}
		defer os.Remove(path)
	}
	n, err := node.Start(withFailpoints(node.Deps{
		Storage: storage, Bus: network, Logger: log, Listen: bus.ListenTCP, RedisDir: cfg.Storage.Dir,
		AwaitGC: collector.NewWatch().Await, CountLong: tuner.CountLong, Applying: planted(cfg),
	}, cfg.Network.Port), live)
	if err != nil {
		return err
	}
	site.Show(shown(n))
	n.WhenLoaded(func() { sayReady(log, cfg, n) })
	select {
	case s := <-signals.started():
		log.Info("stopping", "signal", s.String())
		n.Signalled(s)
	case <-n.Done():
	}
	notifySystemd(log, stateStopping)
	site.Stopping()
	err = n.Err()
	patience := max(cfg.Process.ShutdownTimeout, time.Second)
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	signals.hurry(cancel)
	n.Stop(ctx)
	log.Info("stopped")
	return cmp.Or(err, n.StopErr())
}

// sayReady tells those who wait for the node that they will meet no LOADING.
func sayReady(log *slog.Logger, cfg *config.Config, n *node.Node) {
	// Tools that start servers in containers wait for these words of redis-server.
	log.Info("* Ready to accept connections", "version", config.Version,
		"port", cfg.Network.Port, "tls-port", cfg.TLS.Port,
		"standalone-port", cfg.Standalone.Port, "standalone-tls-port", cfg.Standalone.TLSPort,
		"sentinel-port", cfg.Standalone.SentinelPort, "http-port", cfg.Network.HTTPPort,
		"unixsocket", cfg.Network.UnixSocket, "id", n.Self())
	notifySystemd(log, stateReady)
}

// printVersionOrHelp handles --version and --help, and reports whether args were one of them.
func printVersionOrHelp(args []string) (bool, error) {
	if len(args) != 1 {
		return false, nil
	}
	switch args[0] {
	case "--version", "-v":
		fmt.Println(config.VersionLine("server"))
		return true, nil
	case "--help", "-h":
		fmt.Print(usage)
		return true, nil
	}
	return false, nil
}

const usage = `Usage: redoubt-server [/path/to/redis.conf] [--directive value ...]

The directives are those of redis.conf. Examples:
       redoubt-server --port 7000 --cluster-config-file node-7000.conf
       redoubt-server /etc/redoubt/redis.conf --loglevel verbose
       redoubt-server --cluster-enabled no
       redoubt-server --version
`

// refuse returns the faults of a configuration with which this server cannot listen.
func refuse(cfg *config.Config) (faults config.Faults) {
	add := func(reason string) { faults = append(faults, &config.FileError{Reason: reason}) }
	hasPort := cfg.Network.Port != 0 || cfg.TLS.Port != 0
	switch {
	case hasPort:
	case cfg.Network.UnixSocket == "":
		add("redoubt-server needs a client port: with port 0 set tls-port or unixsocket")
	case !cfg.Standalone.Alone:
		add("a node of a cluster needs port or tls-port, to which clients are redirected: " +
			"unixsocket alone does with cluster-enabled no")
	}
	// Redis then listens nowhere; do not listen everywhere. "-$IP" gives "-" if IP is not set.
	noAddress := len(cfg.Network.Bind) == 0 || slices.Contains(cfg.Network.Bind, "-")
	if noAddress && (hasPort || cfg.Network.HTTPPort != 0) {
		add("bind names no address: name one, or set port 0 beside unixsocket")
	}
	return faults
}

func readFile(name string) ([]byte, error) {
	if name == config.Stdin {
		return io.ReadAll(os.Stdin)
	}
	return os.ReadFile(name)
}

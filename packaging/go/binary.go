package millracetest

import (
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
)

// packed is the gzipped binary, which build.sh embeds for each platform that it has one for. Unlike a path beside the
// source, that also works with `go mod vendor`, `-trimpath` and `go test -c`.
var packed string

// Binary returns the path of the module's `millrace` program. The first call unpacks it into the user's cache.
func Binary() (string, error) { return unpacked() }

var unpacked = sync.OnceValues(func() (string, error) {
	if packed == "" {
		return "", fmt.Errorf("millracetest has no binary for %s-%s: build the module with one, or set Options.Binary",
			runtime.GOOS, runtime.GOARCH)
	}
	hash := sha256.Sum256([]byte(packed))
	cache, err := os.UserCacheDir()
	folder := filepath.Join(cache, "millrace", fmt.Sprintf("%x", hash[:8]))
	if err != nil || os.MkdirAll(folder, 0o700) != nil {
		// A container's user may have no home.
		if folder, err = os.MkdirTemp("", "millrace-binary-"); err != nil {
			return "", err
		}
	}
	path := filepath.Join(folder, "millrace")
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	return path, unpack(path)
})

// unpack renames a complete file to path, since `go test` runs the tests of several packages at once.
func unpack(path string) error {
	source, err := gzip.NewReader(strings.NewReader(packed))
	if err != nil {
		return err
	}
	// A child that another goroutine forks would inherit the open file, and make its start fail with ETXTBSY.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	file, err := os.CreateTemp(filepath.Dir(path), "partial-")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	_, err = io.Copy(file, source)
	if err = errors.Join(err, file.Chmod(0o755), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), path)
}

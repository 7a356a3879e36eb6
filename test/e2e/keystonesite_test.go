package e2e

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gophercloud/gophercloud/v2"
	"github.com/gophercloud/gophercloud/v2/openstack"

	"tarn/cmd/tarn/dev"
	"tarn/internal/testenv"
)

// keystoneSite is a cluster behind HAProxy, whose users log in at a real Keystone.
type keystoneSite struct {
	*gopher
	dir, keystone, front string
	stopKeystone         func()
}

func startKeystoneSite(t *testing.T) *keystoneSite {
	processes := create(t, dev.Options{Servers: 3, Agents: 2, Zones: 2, Pace: 3})
	testenv.Programs(t, "/usr/sbin/haproxy", "openstack")
	s := &keystoneSite{gopher: &gopher{cluster: &cluster{Cluster: processes, t: t}}, dir: t.TempDir(), keystone: "127.0.0.1:" + unusedPort(t), front: "localhost:" + unusedPort(t)}
	s.must("pki", "issue", "agent", "--ca", filepath.Dir(sure(filepath.Glob(s.Dir() + "/pki/*/ca.key"))[0]), "--dir", s.dir, "--ip", "127.0.0.1")
	s.stopKeystone = s.daemon("/usr/bin/python3", sure(filepath.Abs("testdata/serve_keystone.py")), s.keystone)
	s.write(s.dir+"/password", "secret")
	proxy := strings.Replace(apiBlocks(t)["haproxy"], "bind :7400", "bind "+strings.Replace(s.front, "localhost", "127.0.0.1", 1), 1)
	for i, n := range s.Nodes()[:3] {
		proxy = strings.Replace(proxy, fmt.Sprintf("10.0.0.%d:7400", i+1), n.Address(), 1)
		file := filepath.Join(s.Dir(), "config", n.Name+".toml")
		s.write(file, fmt.Sprintf("dns_names = ['localhost']\n%s\n[keystone]\nurl = 'https://%s/v3'\nusername = 'admin'\nproject = 'admin'\n"+
			"password_file = '%s/password'\nca_file = '%[3]s/ca.pem'\n", sure(os.ReadFile(file)), s.keystone, s.dir))
	}
	s.cluster = run(t, processes)
	s.write(s.dir+"/haproxy.cfg", proxy)
	s.daemon("/usr/sbin/haproxy", "-db", "-f", "haproxy.cfg")
	s.logIn()
	s.openstack("service create --name tarn sharev2")
	s.openstack("endpoint create --region RegionOne sharev2 public https://" + s.front + "/v2")
	s.api = sure(openstack.NewSharedFileSystemV2(s.logIn(), gophercloud.EndpointOpts{Region: "RegionOne"}))
	s.api.Microversion = "2.65"
	return s
}

func sure[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func unusedPort(t *testing.T) string {
	l := sure(new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0"))
	defer l.Close()
	return strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
}

func (s *keystoneSite) check(err error) {
	if s.t.Helper(); err != nil {
		s.t.Fatal(err)
	}
}

func (s *keystoneSite) write(file, text string) { s.check(os.WriteFile(file, []byte(text), 0o600)) }

func (s *keystoneSite) daemon(program string, args ...string) (stop func()) {
	cmd, log := exec.Command(program, args...), &bytes.Buffer{}
	cmd.Dir, cmd.Stdout, cmd.Stderr = s.dir, log, log
	s.check(cmd.Start())
	stop = sync.OnceFunc(func() {
		if _, _ = cmd.Process.Kill(), cmd.Wait(); s.t.Failed() {
			s.t.Logf("%s: %s", program, log.Bytes()[max(0, log.Len()-3000):])
		}
	})
	s.t.Cleanup(stop)
	return stop
}

// logIn returns a session that checks the names in certificates, as clients do.
func (s *keystoneSite) logIn() *gophercloud.ProviderClient {
	provider, roots := sure(openstack.NewClient("https://"+s.keystone+"/v3")), x509.NewCertPool()
	roots.AppendCertsFromPEM(sure(os.ReadFile(s.dir + "/ca.pem")))
	provider.HTTPClient = http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	s.t.Cleanup(provider.HTTPClient.CloseIdleConnections)
	s.eventually(2*time.Minute, "a login at Keystone", func(ctx context.Context) error {
		return openstack.Authenticate(ctx, provider, gophercloud.AuthOptions{Username: "admin", Password: "secret", DomainName: "Default", TenantName: "admin"})
	})
	return provider
}

func (s *keystoneSite) openstack(command string) string {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Minute)
	defer cancel()
	cmd, log := exec.CommandContext(ctx, "openstack", strings.Fields(command)...), &bytes.Buffer{}
	cmd.Stderr, cmd.Env = log, []string{"HOME=" + s.dir, "OS_AUTH_URL=https://" + s.keystone + "/v3", "OS_CACERT=" + s.dir + "/ca.pem", "OS_REGION_NAME=RegionOne",
		"OS_USERNAME=admin", "OS_PASSWORD=secret", "OS_PROJECT_NAME=admin", "OS_USER_DOMAIN_NAME=Default", "OS_PROJECT_DOMAIN_NAME=Default"}
	out, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("openstack %s: %v\n%s%s", command, err, out, log)
	}
	return strings.TrimSpace(string(out))
}

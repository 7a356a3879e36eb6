package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gophercloud/gophercloud/v2"
	"github.com/gophercloud/gophercloud/v2/openstack/sharedfilesystems/v2/shareaccessrules"
	"github.com/gophercloud/gophercloud/v2/openstack/sharedfilesystems/v2/shares"

	tarnv1 "tarn/proto/tarn/v1"
)

// Programs that know one address work on a share while its zone and a node are lost. The fields that would make
// Terraform replace it never change.
func TestOpenStackThroughAFailure(t *testing.T) {
	s := startKeystoneSite(t)
	s.must("share-type", "create", "gold", "--replication-type", "dr", "--rpo", "30s", "-e", "tarn:replicas=2", "-e", "snapshot_support=true")
	web, spare := s.share("web", "gold"), s.share("spare", "gold")
	former := s.allow(web, "192.0.2.0/24")
	s.openstack("share snapshot create web --name before --wait")
	s.knowsItsUser()
	s.settled(4)

	dead := s.killZone("az1")
	s.must("zone", "failover", "az1", "--yes", "--reason", "power cut")
	s.asWritten(web, 1)
	s.allow(web, "198.51.100.0/24")
	s.openstack("share access delete web " + former)
	s.gone("the rule", func(ctx context.Context) error { return shareaccessrules.Get(ctx, s.api, former).Err })
	s.openstack("share resize web 2 --wait")
	s.openstack("share snapshot create web --name after --wait")
	s.openstack("share snapshot delete before --wait")
	s.remove(spare)
	s.asWritten(web, 2)

	s.startNodes(dead)
	s.settled(2)
	s.must("zone", "failback", "az1", "--yes")
	for _, n := range s.Nodes()[:3] {
		s.check(s.Kill(t.Context(), n.Name))
		s.asWritten(web, 2)
		s.startNodes([]string{n.Name})
		s.check(s.Ready(t.Context()))
	}
	s.openstack("share snapshot delete after --wait")
	s.remove(web)

	s.stopKeystone()
	s.eventually(2*time.Minute, "Keystone's outage is a problem", func(context.Context) error {
		if out := s.tarn("status").stdout; !strings.Contains(out, "refuses the users of Keystone") {
			return errors.New(out)
		}
		return nil
	})
}

// knowsItsUser checks that a user id of Keystone comes back as it is, and that tarn takes Keystone's token.
func (s *keystoneSite) knowsItsUser() {
	user := s.openstack("token issue -f value -c user_id")
	if got, listed := s.openstack("share show web -f value -c user_id"), s.openstack("share list --user admin"); got != user || !strings.Contains(listed, "web") {
		s.t.Errorf("the share of %s has the user %s, and the list is:\n%s", user, got, listed)
	}
	s.openstack("share quota set admin --user admin --shares 5")
	s.write(s.dir+"/token", s.api.Token())
	s.check(os.Link(s.dir+"/ca.pem", s.dir+"/token.ca.pem"))
	s.write(s.dir+"/client.toml", fmt.Sprintf("addresses = [%q]\ntoken_file = %q\n", s.front, s.dir+"/token"))
	if out := s.tarnAs(s.dir+"/client.toml", "share", "list"); !strings.Contains(out.stdout, "web") {
		s.t.Errorf("with Keystone's token: %+v", out)
	}
}

// settled waits until so many replicas are active or in sync, and have caught up with all deletions.
func (s *keystoneSite) settled(replicas int) {
	s.t.Helper()
	s.eventually(2*time.Minute, "the replicas are settled", func(ctx context.Context) error {
		all, err := s.cluster.api.Replicas.ListReplicas(ctx, &tarnv1.ListReplicasRequest{AllProjects: true})
		busy := func(r *tarnv1.Replica) bool {
			return isWritable(r) != nil && isInSync(r) != nil || len(r.GetMissedDeletions()) > 0
		}
		if len(all.GetReplicas()) != replicas || slices.ContainsFunc(all.GetReplicas(), busy) {
			return fmt.Errorf("%v, %v", all, err)
		}
		return nil
	})
}

func (s *keystoneSite) asWritten(id string, size int) {
	s.t.Helper()
	var got *shares.Share
	s.eventually(time.Minute, "the share is shown", func(ctx context.Context) (err error) {
		got, err = shares.Get(ctx, s.api, id).Extract()
		return err
	})
	if fields := fmt.Sprint([]any{got.Name, got.ShareProto, got.ShareTypeName, got.AvailabilityZone, got.SnapshotID + got.ShareNetworkID, got.Size}); fields != fmt.Sprintf("[web NFS gold az1  %d]", size) {
		s.t.Errorf("the share has %s", fields)
	}
	if link := got.Links[0]["href"]; !strings.HasPrefix(link, "https://"+s.front+"/") {
		s.t.Errorf("its link is %s", link)
	}
}

func (s *keystoneSite) allow(share, network string) string {
	s.t.Helper()
	rule, err := shares.GrantAccess(s.t.Context(), s.api, share, shares.GrantAccessOpts{AccessType: "ip", AccessTo: network, AccessLevel: "rw"}).Extract()
	s.check(err)
	s.eventually(time.Minute, "the rule is active", func(ctx context.Context) error {
		now, err := shareaccessrules.Get(ctx, s.api, rule.ID).Extract()
		if err == nil && now.State != "active" {
			err = errors.New(now.State)
		}
		return err
	})
	return rule.ID
}

func (s *keystoneSite) remove(share string) {
	s.t.Helper()
	s.check(shares.Delete(s.t.Context(), s.api, share).ExtractErr())
	s.gone("the share", func(ctx context.Context) error { return shares.Get(ctx, s.api, share).Err })
}

func (s *keystoneSite) gone(record string, get func(context.Context) error) {
	s.t.Helper()
	s.eventually(time.Minute, record+" is gone", func(ctx context.Context) error {
		if err := get(ctx); !gophercloud.ResponseCodeIs(err, http.StatusNotFound) {
			return cmp.Or(err, errors.New("it exists"))
		}
		return nil
	})
}

package api

import (
	"testing"
	"testing/synctest"
	"time"

	tarnv1 "tarn/proto/tarn/v1"
)

func TestSharedSurveyStatesItsAgeAndEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &survey{status: &tarnv1.ClusterStatus{Shares: 7}, begun: time.Now(), ended: time.Now().Add(time.Second)}
		if fresh := s.statusSince(s.begun); fresh.GetAge() != nil || fresh.GetShares() != 7 {
			t.Errorf("the caller who has caused it gets %v", fresh)
		}
		time.Sleep(11 * time.Second)
		if age := s.statusSince(time.Now()).GetAge().AsDuration(); age != 11*time.Second || s.isOlderThan(forPeople) || s.status.GetAge() != nil {
			t.Errorf("after ten times its cost, its age is %s", age)
		}
		time.Sleep(time.Second)
		if !s.isOlderThan(forPeople) || s.isOlderThan(forNotifier) {
			t.Error("it must be too old for people, and not for the notifier")
		}
		time.Sleep(oldestSurvey)
		if !s.isOlderThan(forNotifier) {
			t.Error("it is used for ever")
		}
	})
}

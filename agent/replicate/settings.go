package replicate

import (
	"context"
	"maps"

	"tarn/agent/naming"
	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
	"tarn/zfs"
)

// Each dataset records the own settings of its share. It brings them along when it joins a group, and tells them to a
// control plane that was restored from an older backup.

func (s *state) settingsName() string { return naming.SettingsMark(s.kind() != "") }

// settingsMark returns the value of the mark that d needs as the replica's dataset, or "" if it needs no new one.
func (s *state) settingsMark(d zfs.Dataset) string {
	wanted := s.a.GetSettings()
	if wanted == nil || extraspec.SameOwn(wanted, extraspec.ParseOwn(d.Local(s.settingsName()))) {
		return ""
	}
	return extraspec.OwnText(wanted)
}

// describeSettings adds the recorded settings to a report.
func (w *Worker) describeSettings(r *tarnv1.ReplicaReport) {
	recorded := extraspec.ParseOwn(w.s.f.ds.Local(w.s.settingsName()))
	if r.SettingsRevision = recorded.GetRevision(); w.s.a.GetSettings() == nil {
		r.Settings = recorded
	}
}

// leaveSettings records the settings that stay on a dataset that is given back. It returns d with only the marks that are to go.
func (w *Worker) leaveSettings(ctx context.Context, d zfs.Dataset) (zfs.Dataset, error) {
	if w.s.a.GetSettings() == nil {
		return d, nil
	}
	if text := w.s.settingsMark(d); text != "" {
		if err := w.cfg.Engine.Set(ctx, d.Name, map[string]string{w.s.settingsName(): text}); err != nil {
			return d, err
		}
	}
	d.User = maps.Clone(d.User)
	delete(d.User, w.s.settingsName())
	return d, nil
}

// exportDue reports whether the export lacks the rules of the assignment, and those are not from a backup that the host may
// know better than.
func (s *state) exportDue(readOnly bool) bool { return !s.exported(readOnly) && !s.a.GetUnheard() }

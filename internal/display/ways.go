package display

import (
	"fmt"
	"strings"

	"tarn/internal/extraspec"
	tarnv1 "tarn/proto/tarn/v1"
)

// ExportOrigin names the place where a foreign export is configured.
func ExportOrigin(e *tarnv1.ForeignExport) string {
	switch e.GetOrigin() {
	case tarnv1.ExportOrigin_EXPORT_ORIGIN_FILE:
		if e.GetLastLine() > e.GetLine() {
			return fmt.Sprintf("lines %d to %d of %s", e.GetLine(), e.GetLastLine(), e.GetFile())
		}
		return fmt.Sprintf("line %d of %s", e.GetLine(), e.GetFile())
	case tarnv1.ExportOrigin_EXPORT_ORIGIN_SHARENFS:
		return "sharenfs of " + e.GetHolder()
	case tarnv1.ExportOrigin_EXPORT_ORIGIN_SHARESMB:
		return "sharesmb of " + e.GetHolder()
	}
	return "the NFS server's table"
}

// Export describes a foreign export in a clause.
func Export(e *tarnv1.ForeignExport) string {
	text := e.GetPath() + " is exported to " + Grant(e.GetGrant())
	if e.GetReach() == tarnv1.ExportReach_EXPORT_REACH_CROSSMNT {
		text += " with crossmnt"
	}
	if text += " by " + ExportOrigin(e); e.GetNotInForce() {
		text += " (not in force)"
	}
	return text
}

// ExportRemedy returns the step that keeps a foreign export from reaching tarn's datasets. A change of a file takes
// effect with ReloadExports.
func ExportRemedy(e *tarnv1.ForeignExport) string {
	crossing := e.GetReach() == tarnv1.ExportReach_EXPORT_REACH_CROSSMNT
	switch origin := e.GetOrigin(); {
	case origin == tarnv1.ExportOrigin_EXPORT_ORIGIN_FILE && crossing:
		return fmt.Sprintf("take crossmnt out of %s (%s)", ExportOrigin(e), e.GetPath())
	case origin == tarnv1.ExportOrigin_EXPORT_ORIGIN_FILE:
		return fmt.Sprintf("remove %s (%s)", ExportOrigin(e), e.GetPath())
	case origin == tarnv1.ExportOrigin_EXPORT_ORIGIN_SHARENFS && crossing:
		return "give " + e.GetHolder() + " a sharenfs without crossmnt: sharenfs=on has it, sharenfs=rw does not"
	case origin == tarnv1.ExportOrigin_EXPORT_ORIGIN_SHARENFS:
		return "run `zfs set sharenfs=off " + ShellWord(e.GetHolder()) + "`"
	case origin == tarnv1.ExportOrigin_EXPORT_ORIGIN_SHARESMB:
		return "run `zfs set sharesmb=off " + ShellWord(e.GetHolder()) + "`"
	}
	client := e.GetGrant().GetClient()
	if address, bits, isNetwork := strings.Cut(client, "/"); strings.Contains(address, ":") {
		if client = "[" + address + "]"; isNetwork {
			client += "/" + bits
		}
	}
	return "run `exportfs -u " + ShellWord(client+":"+e.GetPath()) + "`"
}

// ReloadExports is the step after a change of the files with exports.
const ReloadExports = "run `exportfs -ra`"

// WholeExportRemedy is ExportRemedy, followed by ReloadExports where that is needed.
func WholeExportRemedy(e *tarnv1.ForeignExport) string {
	if e.GetOrigin() == tarnv1.ExportOrigin_EXPORT_ORIGIN_FILE {
		return ExportRemedy(e) + ", and " + ReloadExports
	}
	return ExportRemedy(e)
}

// Grant describes the access of one client, as in "192.0.2.0/24 (read-only, root stays root)".
func Grant(g *tarnv1.ClientGrant) string {
	if g.GetClient() == "" {
		return "SMB clients"
	}
	anonymous := "nobody"
	if g.GetAnonuid() != extraspec.Nobody || g.GetAnongid() != extraspec.Nobody {
		anonymous = fmt.Sprintf("%d:%d", g.GetAnonuid(), g.GetAnongid())
	}
	parts := []string{"read-write", "root becomes " + anonymous}
	if g.GetReadOnly() {
		parts[0] = "read-only"
	}
	switch g.GetSquash() {
	case "none":
		parts[1] = "root stays root"
	case "all":
		parts[1] = "all users become " + anonymous
	}
	if g.GetAnyPort() {
		parts = append(parts, "from any port")
	}
	if g.GetUnsupported() != "" {
		parts = append(parts, "with "+g.GetUnsupported())
	}
	return g.GetClient() + " (" + strings.Join(parts, ", ") + ")"
}

// EarlyMount says why a mount fails at a boot.
func EarlyMount(m *tarnv1.EarlyMount) string {
	origin := fmt.Sprintf("line %d of /etc/fstab", m.GetLine())
	if m.GetUnit() != "" {
		origin = "the unit " + m.GetUnit()
	}
	return fmt.Sprintf("%s needs %s before tarn has mounted it", origin, m.GetPath())
}

// EarlyMountRemedy says how a boot goes on although the mount fails.
func EarlyMountRemedy(m *tarnv1.EarlyMount) string {
	if m.GetUnit() == "" {
		return fmt.Sprintf("add the option nofail to line %d of /etc/fstab", m.GetLine())
	}
	return fmt.Sprintf("run `systemctl disable %[1]s && systemctl add-wants local-fs.target %[1]s`", ShellWord(m.GetUnit()))
}

// Package foreign lists the exports and bind mounts that lead to the files of datasets, and that tarn did not make. It finds
// them by file system, not by path. The plan of an adoption, the surveys of trees and the agent's reports all read this
// list. It changes nothing, runs no command, and needs no privileges.
package foreign

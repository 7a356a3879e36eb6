// Package treewatch watches the trees of datasets whose share groups are on this host.
//
// It gives the worker of each group the result of comparing the tree with the group's members, which package treediff
// computes. It also tends the datasets of a tree that have no worker: containers, and those that are excluded.
package treewatch

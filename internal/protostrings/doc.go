// Package protostrings changes all texts in a protobuf message.
package protostrings

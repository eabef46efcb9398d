"""Re-exports `Replica` from `stand_ins`, the base class of the replicas in this folder."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "stand_ins"))

from common import Replica  # noqa: F401

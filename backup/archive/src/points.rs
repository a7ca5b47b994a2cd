//! The restore points of all cells.

use synapse_backup_catalog::target::Moment;
use synapse_backup_catalog::{Object, Point};

use crate::{Archive, Result};

impl Archive {
    /// Says that this archive, and one of each other cell, has the WAL of a point.
    ///
    /// # Errors
    /// [`Error::Store`](crate::Error::Store).
    pub async fn note_point(&self, point: &Point) -> Result<()> {
        self.replace_json(point.object(), point).await
    }

    async fn point_objects(&self) -> Result<Vec<Object>> {
        let mut all = self.names(Object::POINT_FOLDER).await?;
        all.sort_unstable_by(|a, b| b.cmp(a));
        Ok(all)
    }

    /// All named points and so many of the newest, the newest first.
    ///
    /// # Errors
    /// When the store fails, or a point is damaged.
    pub async fn points(&self, newest: usize) -> Result<Vec<Point>> {
        let mut points = Vec::new();
        for (place, object) in self.point_objects().await?.into_iter().enumerate() {
            if place < newest || matches!(object, Object::Point { is_named: true, .. }) {
                points.extend(self.json::<Point>(object).await?);
            }
        }
        Ok(points)
    }

    /// When its points were made, the newest first.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn point_times(&self) -> Result<Vec<Moment>> {
        let time = |object| {
            let Object::Point { time, .. } = object else {
                return None;
            };
            Some(Moment(time))
        };
        Ok(self.point_objects().await?.into_iter().filter_map(time).collect())
    }

    /// The newest point up to a time, or with a name, or for `latest` the newest of all.
    ///
    /// # Errors
    /// As [`Archive::points`].
    pub async fn point(&self, wanted: &str) -> Result<Option<Point>> {
        let limit = wanted.parse::<Moment>().ok();
        if limit.is_none() && wanted != "latest" {
            let named = self.points(0).await?;
            return Ok(named.into_iter().find(|it| it.name.as_deref() == Some(wanted)));
        }
        let is_early = |it: &Object| matches!(it, Object::Point { time, .. } if limit.is_none_or(|it| *time <= it.0));
        match self.point_objects().await?.into_iter().find(is_early) {
            Some(object) => self.json(object).await,
            None => Ok(None),
        }
    }
}
